package logdriver

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/policy/hostaccess"
)

func shopWeb() Container {
	id, _ := cluster.ParseID("01234567-89ab-cdef-0123-456789abcdef")
	return Container{
		Task: driver.Task{AllocID: id, Namespace: "default", JobID: "shop-web", Name: "web", NodeName: "a",
			JobMeta: map[string]string{cluster.MetaComposeProject: "shop"}},
		Name: "front", Image: "nginx:1", ImageID: "sha256:fedcba9876543210",
		Labels: map[string]string{"com.example.team": "red", "zone": "label", "project": "other", "job": "other", "_SYSTEMD_UNIT": "x", "object.pid": "1"},
		Env:    map[string]string{"zone": "a\"]\\\nMESSAGE=forged", "PASSWORD": "secret", "HUGE": strings.Repeat("x", maxFieldBytes)},
	}
}

func newTarget(t testing.TB, name string, options map[string]string) driver.LogTarget {
	t.Helper()
	target, _, err := NewTarget(name, options, shopWeb())
	if err != nil {
		t.Fatal(err)
	}
	return target
}

func TestCheckRefusesInvalidAndNamesIgnoredOptions(t *testing.T) {
	for _, c := range []struct{ name, option, value, want string }{
		{Syslog, "syslog-address", "tcp+tls://[::1]", "[] <nil>"},
		{Syslog, "syslog-address", "logs.example:514", "syslog-address: use udp://"},
		{Syslog, "syslog-address", "udp://logs.example:99999", "syslog-address: use udp://"},
		{Syslog, "syslog-address", "unix://@abstract", "absolute path"},
		{Syslog, "syslog-facility", "23", "[] <nil>"},
		{Syslog, "syslog-facility", "24", "from 0 to 23"},
		{Syslog, "syslog-facility", "local8", "from 0 to 23"},
		{Syslog, "syslog-format", "json", "use rfc3164"},
		{Syslog, "syslog-tls-skip-verify", "maybe", "true or false"},
		{Syslog, "env-regex", "(", "env-regex: error parsing"},
		{Syslog, "mode", "non-blocking", "[] <nil>"},
		{Syslog, "mode", "blocking", "[mode] <nil>"},
		{Syslog, "tag", "{{range 9999999999}}x{{end}}", "[tag] <nil>"},
		{Journald, "syslog-address", "udp://logs.example", "[syslog-address] <nil>"},
	} {
		if got := fmt.Sprint(Check(c.name, map[string]string{c.option: c.value})); !strings.Contains(got, c.want) {
			t.Errorf("%s with %s=%s: %s, want %s", c.name, c.option, c.value, got, c.want)
		}
	}
}

func TestTagsAreExpanded(t *testing.T) {
	for template, want := range map[string]string{
		"":                                   "shop-web",
		"{{.Unknown}}":                       "shop-web",
		"{{.ImageName}}/{{ .Name }}/{{.ID}}": "nginx:1/front/0123456789ab",
		"{{.ImageID}}":                       "fedcba987654",
		`{{index .ContainerLabels "com.example.team"}}!`: "red!",
	} {
		if got := newTarget(t, Journald, map[string]string{"tag": template}).Tag; got != want {
			t.Errorf("%s: got %q, want %q", template, got, want)
		}
	}
}

func TestSelectedFieldsCannotReplaceReservedOnes(t *testing.T) {
	target, omitted, _ := NewTarget(Journald, map[string]string{"labels-regex": ".", "env": "zone,HUGE"}, shopWeb())
	f := target.Fields
	if f["project"] != "shop" || f["com_example_team"] != "red" || f["zone"] == "label" || f["password"] != "" || f["systemd_unit"] != "x" {
		t.Errorf("fields: %q", f)
	}
	if got := fmt.Sprint(omitted); got != "[HUGE job object.pid project]" {
		t.Errorf("omitted: %s", got)
	}
}

// FuzzHostFilesCountAsHostAccess checks that the policy sees every file and socket that options can open.
func FuzzHostFilesCountAsHostAccess(f *testing.F) {
	for _, value := range []string{"unix:///run/x", "unixgram:///dev/log", "unix:///dev/log/../x", "UNIX:///run/x", "unix://x",
		"/etc/key", "key", "a:/../../etc/key", "/a:b", "tcp://logs.example/x"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for _, option := range []string{"syslog-address", "syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key"} {
			s, err := parseOptions(Syslog, map[string]string{option: value})
			opens := s.caFile+s.certFile+s.keyFile != "" || strings.HasPrefix(s.endpoint.scheme, "unix") && s.endpoint.address != syslogSocket
			task := cluster.Task{Driver: "docker", Config: map[string]any{"logging": map[string]any{"config": map[string]any{option: value}}}}
			if err == nil && opens && len(hostaccess.OfTask(&task)) == 0 {
				t.Errorf("%s = %q opens a host file unnoticed", option, value)
			}
		}
	})
}

// A message that does not fit would be retried for ever, and hold up all later lines.
func TestLongestSyslogMessageFitsInUDPDatagram(t *testing.T) {
	const maxDatagramBytes = 65507
	c := shopWeb()
	c.Env["zone"] = strings.Repeat("\xff]", maxFieldBytes/2-10)
	target, omitted, err := NewTarget(Syslog, map[string]string{"env": "zone"}, c)
	if err != nil || omitted != nil {
		t.Fatal(omitted, err)
	}
	line := Line{Text: append(make([]byte, MaxLineBytes-3), "end"...)}
	message := syslogEncoder(target, settings{format: rfc5424Micro}, "host", 1)(nil, line)
	if len(message) > maxDatagramBytes || bytes.IndexByte(message, 0) >= 0 || !bytes.HasSuffix(message, []byte("end\n")) {
		t.Errorf("got %d bytes that end in %q, want at most %d, without a NUL", len(message), message[len(message)-10:], maxDatagramBytes)
	}
}

func FuzzTagsAndLinesStayInOneSyslogMessage(f *testing.F) {
	f.Add("{{.Name}}\n<0>x", "a\x00<0>b")
	f.Add(`{{index .ContainerLabels "a}}{{`, "")
	f.Fuzz(func(t *testing.T, tag, text string) {
		for _, format := range []string{"", rfc3164, rfc5424} {
			target := newTarget(t, Syslog, map[string]string{"tag": tag, "env": "zone"})
			line := Line{Text: []byte(strings.ReplaceAll(text, "\n", "")), Time: time.Unix(0, 0)}
			message := syslogEncoder(target, settings{format: format}, "host", 1)(nil, line)
			if bytes.IndexAny(message, "\n\x00") != len(message)-1 {
				t.Errorf("%q has more than one message", message)
			}
		}
	})
}
