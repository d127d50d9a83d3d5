package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
)

const (
	tutorialPage    = "../docs/getting-started/tutorial.md"
	tutorialTimeout = 3 * time.Minute // for one step
)

var (
	tutorialHosts = []string{"laptop", "first", "second", "third"}
	// stepHeader is the first line of a block: an optional file name, the hosts, and whether to poll.
	stepHeader = regexp.MustCompile(`^# (?:(\S+) )?on (\w+(?: and \w+)*)(, until you see the output below)?\n`)
)

// tutorialStep is one block of the tutorial: commands to run or a file to write.
type tutorialStep struct {
	line   int
	hosts  []string
	file   string // "" for commands
	text   string
	poll   bool     // repeat the commands until the output matches
	expect []string // lines of the output, in any order; … matches any text
}

// parseTutorial returns the steps of a page. A block that is neither a step nor the expected output
// of one is an error, so the page cannot show anything that the test does not run.
func parseTutorial(page string) ([]tutorialStep, error) {
	var steps []tutorialStep
	lines := strings.SplitAfter(page, "\n")
	for i := 0; i < len(lines); i++ {
		language, fenced := strings.CutPrefix(lines[i], "```")
		if !fenced {
			if strings.Contains(lines[i], "```") || strings.HasPrefix(lines[i], "~~~") ||
				strings.HasPrefix(lines[i], "    ") || strings.HasPrefix(lines[i], "\t") {
				return nil, fmt.Errorf("line %d: code must be in a ``` block that is not indented", i+1)
			}
			continue
		}
		length := slices.Index(lines[i+1:], "```\n")
		if length < 1 {
			return nil, fmt.Errorf("line %d: the block is empty or not closed", i+1)
		}
		step := tutorialStep{line: i + 1, text: strings.Join(lines[i+1:i+1+length], "")}
		i += length + 1
		header, last := stepHeader.FindStringSubmatch(step.text), len(steps)-1
		switch {
		case language == "text\n" && last >= 0 && steps[last].file == "" && steps[last].expect == nil:
			steps[last].expect = strings.Split(strings.TrimSpace(step.text), "\n")
		case header != nil && (language == "sh\n" && header[1] == "" || language == "hcl\n" && header[1] != ""):
			step.file, step.hosts, step.poll = header[1], strings.Split(header[2], " and "), header[3] != ""
			steps = append(steps, step)
		default:
			return nil, fmt.Errorf("line %d: expected sh that starts with `# on HOST`, "+
				"hcl that starts with `# FILE on HOST`, or text with the output of the previous commands", step.line)
		}
	}
	for _, step := range steps {
		if step.poll && step.expect == nil {
			return nil, fmt.Errorf("line %d: the expected output is missing", step.line)
		}
		for _, host := range step.hosts {
			if !slices.Contains(tutorialHosts, host) {
				return nil, fmt.Errorf("line %d: unknown host %q", step.line, host)
			}
		}
	}
	return steps, nil
}

func readTutorial(t *testing.T) []tutorialStep {
	t.Helper()
	page, err := os.ReadFile(tutorialPage)
	if err != nil {
		t.Fatal(err)
	}
	steps, err := parseTutorial(string(page))
	if err != nil || len(steps) == 0 {
		t.Fatalf("%s has %d steps: %v", tutorialPage, len(steps), err)
	}
	return steps
}

// TestTutorialBlocks checks, without root, that TestTutorial would run every block of the page.
func TestTutorialBlocks(t *testing.T) {
	readTutorial(t)
	for _, page := range []string{
		"```sh\nls\n```\n",
		"```sh\n# on fourth\nls\n```\n",
		"```sh\n# on first\nls\n",
		"```sh\n# on first, until you see the output below\nls\n```\n",
		"```hcl\n# on first\n```\n",
		"```yaml\n# a.yml on first\n```\n",
		"```text\noutput\n```\n",
		"- item\n  ```sh\n  ls\n  ```\n",
		"    ls\n",
	} {
		if _, err := parseTutorial(page); err == nil {
			t.Errorf("%q was accepted", page)
		}
	}
}

// TestTutorial runs the blocks of the tutorial in order, and compares their output with the page.
// That covers HTTPS, which curl verifies against the exported CA, and the restored data.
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
func TestTutorial(t *testing.T) {
	endToEnd(t)
	steps := readTutorial(t)
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	_, noCurl := exec.LookPath("curl")
	_, noBusybox := os.Stat("/usr/share/doc/busybox-static")
	missing := errors.Join(lan.Missing(), noCurl, noBusybox)
	if len(servers) == 0 {
		missing = errors.Join(missing, errors.New("PostgreSQL is not installed"))
	}
	if missing != nil {
		t.Skipf("requires root and the packages in .ci/setup: %v", missing)
	}

	hosts := bootTutorialHosts(t)
	pushed := false
	for _, step := range steps {
		if !pushed && strings.Contains(step.text, "cluster job run") {
			hosts.pushImages(t, filepath.Dir(servers[0]))
			pushed = true
		}
		for _, host := range step.hosts {
			start := time.Now()
			if err := hosts.runStep(t.Context(), host, step); err != nil {
				why, _ := hosts.run(t.Context(), "laptop", "cluster job why db || :; cluster job why web")
				t.Fatalf("%s:%d on %s:\n%s%v\n%s", tutorialPage, step.line, host, step.text, err, why)
			}
			t.Logf("line %d on %s: %v", step.line, host, time.Since(start).Round(time.Millisecond))
		}
	}
}

// tutorialFleet is the hosts of the tutorial.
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
	for _, name := range tutorialHosts {
		n, err := f.Node(name)
		check(err)
		addresses += fmt.Sprintln(n.Address(), name)
	}
	check(os.WriteFile(filepath.Join(dir, "hosts"), []byte(addresses), 0o644))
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

func (f tutorialFleet) runStep(ctx context.Context, host string, step tutorialStep) error {
	ctx, cancel := context.WithTimeout(ctx, tutorialTimeout)
	defer cancel()
	script := step.text
	if step.file != "" {
		script = fmt.Sprintf("cat >%s <<'END_OF_FILE'\n%sEND_OF_FILE", step.file, step.text)
	}
	for {
		output, err := f.run(ctx, host, script)
		if err == nil {
			err = matchOutput(output, step.expect)
		}
		if deadline, _ := ctx.Deadline(); err == nil || !step.poll || time.Until(deadline) < 10*time.Second {
			return err
		}
		<-time.After(250 * time.Millisecond)
	}
}

// matchOutput checks that each expected line matches a whole line of the output, ignoring alignment.
func matchOutput(output string, expect []string) error {
	var normalized strings.Builder
	for line := range strings.Lines(output) {
		fmt.Fprintln(&normalized, strings.Join(strings.Fields(line), " "))
	}
	for _, line := range expect {
		pattern := "(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$"
		if !regexp.MustCompile(pattern).MatchString(normalized.String()) {
			return fmt.Errorf("no line matches %q in:\n%s", line, output)
		}
	}
	return nil
}
