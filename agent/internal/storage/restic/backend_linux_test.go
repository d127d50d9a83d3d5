package restic

import (
	"context"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/internal/testhost"
)

func listen(t *testing.T) *net.TCPListener {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func needs(t *testing.T, program string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skip("needs " + program)
	}
	return path
}

func TestAppendOnlyRESTServerKeepsAllBackups(t *testing.T) {
	t.Parallel()
	v, l, sum := newPlainVolume(t), listen(t), sha1.Sum([]byte("hunter2"))
	dir := v.Destination.Location
	socket, err := l.File()
	check(t, err, os.WriteFile(dir+"/.htpasswd", []byte("me:{SHA}"+base64.StdEncoding.EncodeToString(sum[:])+"\n"), 0o600))
	defer socket.Close()
	server := exec.CommandContext(t.Context(), "sh", "-c", `LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" --append-only --path "$1"`, needs(t, "rest-server"), dir)
	server.ExtraFiles = []*os.File{socket}
	check(t, server.Start())
	t.Cleanup(func() { server.Wait() })
	v.Destination.Location, v.Destination.RESTUsername, v.Destination.RESTPassword = "rest:http://"+l.Addr().String(), "me", "wrong"
	_, err = v.List(t.Context())
	wantError(t, err, "401")

	v.Destination.RESTPassword = "hunter2"
	v.write("a", 100)
	expired := []time.Time{v.backUp().Time}
	v.backUp()
	wantError(t, v.Expire(t.Context(), v.list(), expired), "-append-only")
	v.Destination.AppendOnly = true
	check(t, v.Expire(t.Context(), v.list(), expired))
	if got := Backups(v.list().Snapshots); len(got) != 2 {
		t.Errorf("the backups are %v, want both", got)
	}
}

func TestSFTPUsesTheKeysOfTheDestination(t *testing.T) {
	t.Parallel()
	testhost.NeedsNamespaces(t)
	v, l, dir, sshd := newPlainVolume(t), listen(t), t.TempDir(), needs(t, "sshd")
	newKey := func(name string) (private, public string) {
		check(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", dir+"/"+name).Run())
		one, err := os.ReadFile(dir + "/" + name)
		other, otherErr := os.ReadFile(dir + "/" + name + ".pub")
		check(t, err, otherErr)
		return string(one), strings.TrimSpace(string(other))
	}
	_, hostKey := newKey("host")
	private, public := newKey("user")
	me, err := user.Current()
	check(t, err, os.WriteFile(dir+"/passwd", []byte(me.Username+":*:0:0::/:/bin/sh\nsshd:*:65534:65534::/run/sshd:/bin/false\n"), 0o600),
		os.WriteFile(dir+"/config", fmt.Appendf(nil, "HostKey %[1]s/host\nAuthorizedKeysFile %[1]s/user.pub\nStrictModes no\nSubsystem sftp internal-sftp\n", dir), 0o600))
	go func() { // ends when the listener is closed
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			server := exec.Command("unshare", "--mount", "sh", "-ec",
				`mount --bind "$0/passwd" /etc/passwd; mount -t tmpfs tmpfs /run; mkdir /run/sshd; exec "$1" -i -f "$0/config"`, dir, sshd)
			server.Stdin, server.Stdout = conn, conn
			server.Run()
			conn.Close()
		}
	}()
	v.Destination.Location = fmt.Sprintf("sftp://%s@%s/%s", me.Username, l.Addr(), v.Destination.Location)
	v.Destination.SSHKey, v.Destination.HostKey = private, public
	_, err = v.List(t.Context())
	wantError(t, err, "Host key verification failed")
	v.Destination.HostKey = hostKey
	v.write("a", 100)
	v.backUp()
}

func TestIndexChecksThePasswordAndFindsVolumes(t *testing.T) {
	t.Parallel()
	v := newPlainVolume(t)
	v.Name = resticspec.Repository("shop", "data[0]", v.Volume)
	passwords := map[string]string{v.Name: "own", resticspec.IndexRepository: "first"}
	v.Destination.RepositoryPasswords = passwords
	check(t, v.TestDestination(t.Context()))
	v.write("a", 100)
	v.backUp()
	for namespace, want := range map[string]int{"shop": 1, "blog": 0} {
		if ids, err := v.FindVolumes(t.Context(), namespace, "data[0]"); err != nil || len(ids) != want || want == 1 && ids[0].ID != v.Volume {
			t.Errorf("the volumes in namespace %s are %v, %v; want %d", namespace, ids, err, want)
		}
	}
	passwords[resticspec.IndexRepository] = "second"
	wantError(t, v.TestDestination(t.Context()), "it has another password")
	v.Destination.Location += "/unmounted"
	wantError(t, v.TestDestination(t.Context()), "does not exist: create it")
}

func TestDestinationThatDoesNotRespondIsNamed(t *testing.T) {
	t.Parallel()
	v := newPlainVolume(t)
	v.Destination.Location = "rest:http://" + listen(t).Addr().String()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := v.List(ctx)
	wantError(t, err, "the destination has not responded in time")
}

func TestResticRunsWithLimitsAndWithoutSecretsInItsArguments(t *testing.T) {
	v, out := newPlainVolume(t), t.TempDir()+"/out"
	wrapRestic(t, `[ "$1" = version ] || { until [ "$(cat /proc/$$/oom_score_adj)" = 1000 ]; do :; done
		{ echo "nice=$(nice) $*"; env; } >`+out+`; echo []; exit; }`)
	t.Setenv("CLUSTER_TOKEN", "of the agent")
	d := &v.Destination
	d.Location, d.Endpoint, d.AccessKeyID, d.SecretAccessKey, d.BandwidthLimit = "s3://backups/a b", "http://store.invalid:9000", "K", "hunter2", 2<<20
	v.list()
	text, err := os.ReadFile(out)
	check(t, err)
	args, env, _ := strings.Cut(string(text), "\n")
	if _, args, _ = strings.Cut(args, " "); args != "--option s3.bucket-lookup=auto --limit-upload 2048 snapshots --json --no-lock" {
		t.Errorf("the arguments are %s", args)
	}
	for _, want := range []string{"RESTIC_REPOSITORY=s3:http://store.invalid:9000/backups/a%20b/volume", "AWS_SECRET_ACCESS_KEY=hunter2", "GOMEMLIMIT="} {
		if !strings.Contains(env, want) || strings.Contains(env, "CLUSTER_TOKEN") {
			t.Errorf("the environment lacks %s, or has the agent's token:\n%s", want, env)
		}
	}
	if strings.HasPrefix(string(text), "nice=0") {
		t.Error("restic has the normal priority")
	}
}

func TestOldOrMissingResticIsRefused(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	var p Program
	for version, want := range map[string]string{"": "restic is not installed: install restic 0.17", "0.14.0": "restic 0.14.0 is too old: install"} {
		if os.Remove(dir + "/restic"); version != "" {
			check(t, os.WriteFile(dir+"/restic", []byte("#!/bin/sh\necho restic "+version+" compiled with go\n"), 0o755))
		}
		_, _, err := p.Find(t.Context())
		wantError(t, err, want)
	}
}
