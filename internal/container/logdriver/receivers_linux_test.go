// This file tests the log drivers against systemd-journald and rsyslog.

package logdriver

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
)

// onPrivateHost runs the test again with its own network, /run and /dev, so that the receivers can use
// their standard addresses. It returns true in that process.
func onPrivateHost(t *testing.T, program string) bool {
	const mark = "CLUSTER_TEST_PRIVATE_HOST"
	if os.Getenv(mark) != "" {
		return true
	}
	testhost.NeedsNamespaces(t)
	if _, err := exec.LookPath(program); err != nil {
		t.Skip("needs the packages that .ci/setup installs:", err)
	}
	t.Parallel()
	const setup = `ip link set lo up; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/log; mkdir /run/dev
		for name in null urandom; do touch /run/dev/$name; mount --bind /dev/$name /run/dev/$name; done
		mount --rbind /run/dev /dev; exec "$@"`
	again := exec.Command("unshare", "--mount", "--net", "sh", "-ec", setup, "sh", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	again.Env = append(os.Environ(), mark+"=1")
	if out, err := again.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("%v:\n%s", err, out)
	}
	return false
}

func startReceiver(t *testing.T, program string, args ...string) {
	cmd := exec.Command(program, args...)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
}

// eventually calls try until it succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	tick, deadline := time.Tick(20*time.Millisecond), time.Now().Add(time.Minute)
	for err := try(); err != nil; err = try() {
		if (<-tick).After(deadline) {
			t.Fatal(err)
		}
	}
}

func send(t *testing.T, target driver.LogTarget, lines ...Line) error {
	conn, err := Dial(t.Context(), target)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Send(t.Context(), lines)
	return err
}

func containsAll(text string, wanted ...string) error {
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			return fmt.Errorf("%s is missing in:\n%s", want, text)
		}
	}
	return nil
}

var written = time.Date(2026, 3, 4, 5, 6, 7, 8000, time.UTC)

func TestJournaldStoresLinesWithTheirFields(t *testing.T) {
	const journald = "/lib/systemd/systemd-journald"
	if !onPrivateHost(t, journald) {
		return
	}
	// A container has an empty machine ID, without which journald stores nothing.
	if out, err := exec.Command("sh", "-ec", `printf '%032d\n' 1 >/run/machine-id; mount --bind /run/machine-id /etc/machine-id`).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	startReceiver(t, journald)
	target := newTarget(t, Journald, map[string]string{"labels": "com.example.team", "env": "zone", "tag": "{{.Name}}"})
	long := strings.Repeat("x", MaxLineBytes)
	eventually(t, func() error {
		return send(t, target, Line{Text: []byte("hello"), Time: written}, Line{Text: []byte(long), Stderr: true, Partial: true})
	})
	query := func(matches ...string) string {
		out, _ := exec.Command("journalctl", append(matches, "--all", "--output=json", "PROJECT=shop", "SERVICE=web")...).CombinedOutput()
		return string(out)
	}
	eventually(t, func() error {
		return containsAll(query("PRIORITY=3"), `"MESSAGE":"`+long+`"`, `"CONTAINER_PARTIAL_MESSAGE":"true"`)
	})
	if err := containsAll(query("PRIORITY=6", "--identifier=front"), `"MESSAGE":"hello"`, `"CONTAINER_NAME":"front"`, `"CONTAINER_TAG":"front"`,
		`"CONTAINER_ID":"0123456789ab"`, `"IMAGE_NAME":"nginx:1"`, `"JOB":"shop-web"`, `"COM_EXAMPLE_TEAM":"red"`,
		`"ZONE":"a\"]\\\nMESSAGE=forged"`, `"SYSLOG_TIMESTAMP":"2026-03-04T05:06:07.000008Z"`); err != nil {
		t.Error(err)
	}
}

const rsyslogConfig = `
global(defaultNetstreamDriverCAFile="/run/cert.pem" defaultNetstreamDriverCertFile="/run/cert.pem" defaultNetstreamDriverKeyFile="/run/key.pem")
module(load="imuxsock" sysSock.useSpecialParser="off" sysSock.parseHostname="off")
module(load="imudp")
module(load="imptcp")
module(load="imtcp" streamDriver.name="ossl" streamDriver.mode="1" streamDriver.authMode="x509/certvalid")
module(load="mmpstrucdata")
input(type="imudp" port="514")
input(type="imptcp" port="514")
input(type="imptcp" path="/run/stream")
input(type="imtcp" port="6514")
template(name="parsed" type="string"
  string="%msg%|%pri-text%|%programname%|%$!rfc5424-sd!cluster@32473!project%|%$!rfc5424-sd!cluster@32473!zone%|%timereported:::date-rfc3339%\n")
action(type="mmpstrucdata")
action(type="omfile" file="/run/received" template="parsed")
`

func TestRsyslogParsesEveryTransportAndFormat(t *testing.T) {
	if !onPrivateHost(t, "rsyslogd") {
		return
	}
	if out, err := exec.Command("openssl", strings.Fields("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=logs "+
		"-addext subjectAltName=IP:127.0.0.1 -keyout /run/key.pem -out /run/cert.pem")...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile("/run/rsyslog.conf", []byte(rsyslogConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	startReceiver(t, "rsyslogd", "-n", "-f", "/run/rsyslog.conf", "-i", filepath.Join(t.TempDir(), "pid"))
	const secure = "tcp+tls://127.0.0.1:6514"
	for _, address := range []string{"", "unixgram:///dev/log", "unix:///run/stream", "udp://127.0.0.1", "tcp://127.0.0.1", secure} {
		for _, format := range []string{"", rfc3164, rfc5424, rfc5424Micro} {
			isLocal := address == "" || strings.HasPrefix(address, "unixgram")
			if isLocal && format == rfc3164 { // rsyslog expects no host name there
				continue
			}
			target := newTarget(t, Syslog, map[string]string{"syslog-address": address, "syslog-format": format, "syslog-facility": "local3",
				"env": "zone", "syslog-tls-ca-cert": "/run/cert.pem", "syslog-tls-cert": "/run/cert.pem", "syslog-tls-key": "/run/key.pem"})
			text, rest := "<"+address+" "+format+">", "||"
			if strings.HasPrefix(format, rfc5424) {
				rest = `shop|a"]\ MESSAGE=forged|`
			}
			if format == rfc5424Micro && !isLocal {
				rest += "2026-03-04T05:06:07.000008Z"
			}
			eventually(t, func() error {
				return send(t, target, Line{Text: []byte(text), Time: written}, Line{Text: []byte(text), Time: written, Stderr: true})
			})
			eventually(t, func() error {
				received, _ := os.ReadFile("/run/received")
				return containsAll(string(received), text+"|local3.info|shop-web|"+rest, text+"|local3.err|shop-web|"+rest)
			})
		}
	}
	if err := send(t, newTarget(t, Syslog, map[string]string{"syslog-address": secure})); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("without the CA: %v", err)
	}
	if err := send(t, newTarget(t, Syslog, map[string]string{"syslog-address": "udp://127.0.0.1:515"}), Line{}); err == nil {
		t.Error("a closed UDP port was not noticed")
	}
}
