package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/internal/tutorial"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost"
)

const tutorialTimeout = 3 * time.Minute // for one step

var tutorialPages = []string{"tutorial.md", "database-failover.md"}

func readTutorial(t *testing.T, page string) []tutorial.Step {
	t.Helper()
	steps, err := tutorial.Read("../docs/getting-started/" + page)
	if err != nil {
		t.Fatal(err)
	}
	return steps
}

// TestTutorialBlocks checks, without root, that tests would run every block of the pages.
func TestTutorialBlocks(t *testing.T) {
	for _, page := range tutorialPages {
		readTutorial(t, page)
	}
}

// TestTutorial runs the blocks of each tutorial in order, and compares their output with the page.
// That covers HTTPS, which curl verifies against the exported CA, restored data and an alert. It stops
// where a page installs DRBD: TestStoragePostgreSQL in e2e/hosts runs those steps.
//
// Each host has its own network, mount and UTS namespaces, with a private /etc, /run, /var/lib, /mnt
// and /usr/local/bin. The scripts in testdata/tutorial make these substitutions:
//
//   - systemctl runs the ExecStart line of the installed unit. There is no cluster-tasks unit.
//   - ssh enters the other host's namespaces. .ci/ssh-setup tests the real ssh and systemd.
//   - Each host has a configuration file with its own data directory, a fixed disk size and the
//     built-in runtime.
//   - postgres:17 and busybox:1.37 are assembled from the installed Debian packages, whatever their
//     versions, and pushed to the cluster before the first job. Pushed images override the registry.
//   - ntfy.sh is the real ntfy server on the laptop, with a certificate that all hosts trust.
func TestTutorial(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	_, noCurl := exec.LookPath("curl")
	_, noBusybox := os.Stat("/usr/share/doc/busybox-static")
	_, noNtfy := exec.LookPath("ntfy")
	missing := errors.Join(lan.Missing(), noCurl, noBusybox, noNtfy)
	if len(servers) == 0 {
		missing = errors.Join(missing, errors.New("PostgreSQL is not installed"))
	}
	if missing != nil {
		t.Skipf("requires root and the packages in .ci/setup: %v", missing)
	}

	for _, page := range tutorialPages {
		t.Run(page, func(t *testing.T) { runTutorial(t, page, filepath.Dir(servers[0])) })
	}
}

func runTutorial(t *testing.T, page, postgresBin string) {
	hosts := bootTutorialHosts(t)
	pushed := false
	for _, step := range readTutorial(t, page) {
		if strings.Contains(step.Text, "drbd-utils") {
			return
		}
		if !pushed && strings.Contains(step.Text, "cluster up") {
			hosts.pushImages(t, postgresBin)
			pushed = true
		}
		if strings.Contains(step.Text, "https://ntfy.sh/") {
			hosts.startNtfy(t)
		}
		for _, host := range step.Hosts {
			start := time.Now()
			if err := hosts.runStep(t.Context(), host, step); err != nil {
				why, _ := hosts.run(t.Context(), "laptop", "cluster why notes || :; cluster problems || :")
				t.Fatalf("%s:%d on %s:\n%s%v\n%s", page, step.Line, host, step.Text, err, why)
			}
			t.Logf("line %d on %s: %v", step.Line, host, time.Since(start).Round(time.Millisecond))
		}
	}
}

// tutorialFleet is the hosts of a tutorial.
type tutorialFleet struct {
	*fleet.Fleet
	stubs string // testdata/tutorial
}

func bootTutorialHosts(t *testing.T) tutorialFleet {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "tutorial") // t.TempDir is too long for socket paths
	check(err)
	t.Cleanup(func() { check(os.RemoveAll(dir)) })
	check(os.Chmod(dir, 0o755))
	source, err := filepath.Abs("..")
	check(err)
	stubs := filepath.Join(source, "e2e/testdata/tutorial")
	var inits []*exec.Cmd
	t.Cleanup(func() { // after the fleet has killed them
		for _, cmd := range inits {
			_ = cmd.Wait()
		}
	})
	f := fleet.New(t, fleet.Config{Dir: dir, Program: binaries.cluster, Env: []string{
		"HOSTS=" + dir, "STUBS=" + stubs, "CLUSTER=" + binaries.cluster, "GOARCH=" + runtime.GOARCH,
	}})
	addresses := "127.0.0.1 localhost\n"
	for _, name := range tutorial.Hosts {
		n, err := f.Node(name)
		check(err)
		addresses += fmt.Sprintln(n.Address(), name)
	}
	addresses += fmt.Sprintln(f.Named("laptop").Address(), "ntfy.sh")
	check(os.WriteFile(filepath.Join(dir, "hosts"), []byte(addresses), 0o644))
	check(exec.Command("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=ntfy.sh",
		"-addext", "subjectAltName=DNS:ntfy.sh", "-keyout", filepath.Join(dir, "ntfy.key"), "-out", filepath.Join(dir, "ntfy.crt")).Run())
	for _, n := range f.Nodes() {
		cmd := n.Any(context.Background(), "unshare", "--mount", "--uts", "sh", filepath.Join(stubs, "boot"), n.Name)
		cmd.Stderr = os.Stderr
		stdout, err := cmd.StdoutPipe()
		check(err)
		check(cmd.Start())
		inits = append(inits, cmd)
		if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
			t.Fatalf("boot %s: %v", n.Name, err)
		}
	}
	return tutorialFleet{f, stubs}
}

// run runs a shell script on a host until a command fails, and returns stdout followed by stderr.
func (f tutorialFleet) run(ctx context.Context, host, script string) (string, error) {
	n := f.Named(host)
	stdout, stderr, err := n.Run(ctx, n.Any(ctx, "sh", filepath.Join(f.stubs, "ssh"), host, script))
	if err != nil {
		err = fmt.Errorf("%w:\n%s%s", err, stdout, stderr)
	}
	return stdout + stderr, err
}

func (f tutorialFleet) pushImages(t *testing.T, postgresBin string) {
	t.Helper()
	if _, err := f.run(t.Context(), "laptop", fmt.Sprintf(`sh "$STUBS/images" %s
		cluster image push -file postgres.tar postgres:17
		cluster image push -file busybox.tar busybox:1.37`, postgresBin)); err != nil {
		t.Fatalf("push images: %v", err)
	}
}

func (f tutorialFleet) startNtfy(t *testing.T) {
	t.Helper()
	ntfy, _ := exec.LookPath("ntfy")
	ntfy, err := filepath.EvalSymlinks(ntfy) // the hosts have their own /usr/local/bin
	if err == nil {
		_, err = f.run(t.Context(), "laptop", `sh "$STUBS/ntfy" `+ntfy)
	}
	if err != nil {
		t.Fatalf("start ntfy: %v", err)
	}
}

func (f tutorialFleet) runStep(ctx context.Context, host string, step tutorial.Step) error {
	ctx, cancel := context.WithTimeout(ctx, tutorialTimeout)
	defer cancel()
	for {
		output, err := f.run(ctx, host, step.Script())
		if err == nil {
			err = step.Match(output)
		}
		if deadline, _ := ctx.Deadline(); err == nil || !step.Poll || time.Until(deadline) < 10*time.Second {
			return err
		}
		<-time.After(250 * time.Millisecond)
	}
}
