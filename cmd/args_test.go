package cmd

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestParseCommandLine(t *testing.T) {
	for _, c := range []struct {
		name, line, want string
	}{
		{"flags after arguments", "job run web.hcl -detach", "job run -detach -- web.hcl"},
		{"two dashes", "job run --detach web.hcl", "job run -detach -- web.hcl"},
		{"a value after a flag", "job run web.hcl -var a=b=c", "job run -var=a=b=c -- web.hcl"},
		{"a value that looks like a flag", "job run -var -x web.hcl", "job run -var=-x -- web.hcl"},
		{"a value after =", "job run --var=a=b web.hcl", "job run -var=a=b -- web.hcl"},
		{"a bool with a value", "job run web.hcl -detach=false", "job run -detach=false -- web.hcl"},
		{"standard input", "job run - -detach", "job run -detach -- -"},
		{"-- ends flags", "job run -detach -- -x.hcl -detach", "job run -detach -- -x.hcl -detach"},
		{"general flags before the command", "-address http://x:1 job status web", "job status -address=http://x:1 -- web"},
		{"flags between noun and verb", "job -namespace a status", "job status -namespace=a --"},
		{"a number after -tail", "alloc logs -tail 50 8d3c1f7a", "alloc logs -tail=50 -- 8d3c1f7a"},
		{"no number after -tail", "alloc logs -tail 8d3c1f7a", "alloc logs -tail -- 8d3c1f7a"},
		{"an ID of digits after -tail", "alloc logs -tail 12345678", "alloc logs -tail -- 12345678"},
		{"-n and -f", "logs -f -n 5 8d3c1f7a web", "logs -f -n=5 -- 8d3c1f7a web"},
		{"a flag after -job", "alloc logs -job -f web", "alloc logs -job=- -f -- web"},
		{"a flag after -job of another command", "acl policy apply -job -group api reader reader.hcl", "acl policy apply -job=-group -- api reader reader.hcl"},
		{"flags of another command", "var lock -ttl 20s a/b key=x ./run -verbose -x", "var lock -ttl=20s -- a/b key=x ./run -verbose -x"},
		{"flags before another command", "var lock a/b -ttl 20s ./run -ttl", "var lock -ttl=20s -- a/b ./run -ttl"},
		{"a word that is a command elsewhere", "job status help", "job status -- help"},
	} {
		t.Run(c.name, func(t *testing.T) {
			line, err := cli.ParseCommandLine(newSession(t).App(io.Discard, io.Discard).Commands(), strings.Fields(c.line))
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(line.Argv, " "); got != c.want {
				t.Errorf("%s\nbecame %s\nwant   %s", c.line, got, c.want)
			}
		})
	}
}

// walkLeafCommands visits every runnable command with its path.
func walkLeafCommands(commands []*cli.Command, path []string, visit func(path []string, c *cli.Command)) {
	for _, c := range commands {
		here := append(slices.Clone(path), c.Name)
		if len(c.Subcommands) == 0 {
			visit(here, c)
		}
		walkLeafCommands(c.Subcommands, here, visit)
	}
}

// TestFlagOrder checks that every flag of every command means the same before and after the
// arguments.
func TestFlagOrder(t *testing.T) {
	commands := newSession(t).App(io.Discard, io.Discard).Commands()
	walkLeafCommands(commands, nil, func(path []string, c *cli.Command) {
		if strings.Contains(c.ArgsUsage, cli.TrailingCommandArgs) {
			return // flags after its arguments belong to the child command
		}
		for _, f := range c.Flags {
			for _, name := range f.Names() {
				flag := []string{"-" + name}
				if cli.TakesOptionalCount(f) {
					flag = []string{"-" + name, "7"}
				} else if cli.TakesValue(f) {
					flag = []string{"-" + name, "value"}
				}
				before, err1 := cli.ParseCommandLine(commands, slices.Concat(path, flag, []string{"one", "two"}))
				after, err2 := cli.ParseCommandLine(commands, slices.Concat(path, []string{"one", "two"}, flag))
				double, err3 := cli.ParseCommandLine(commands, slices.Concat(path, []string{"one", "-" + flag[0]}, flag[1:], []string{"two"}))
				if err1 != nil || err2 != nil || err3 != nil {
					t.Errorf("%v %v: %v %v %v", path, flag, err1, err2, err3)
				}
				if !slices.Equal(before.Argv, after.Argv) || !slices.Equal(before.Argv, double.Argv) {
					t.Errorf("%v %v: %v, %v, %v; want identical arguments", path, flag, before.Argv, after.Argv, double.Argv)
				}
			}
		}
	})
}

// TestHelp checks that every command's help has an example, and that every example parses.
func TestHelp(t *testing.T) {
	s := newSession(t)
	commands := s.App(io.Discard, io.Discard).Commands()
	walkLeafCommands(commands, nil, func(path []string, c *cli.Command) {
		for _, flag := range []string{"-h", "--help"} {
			words := []string{"some", "argument", flag}
			if strings.Contains(c.ArgsUsage, cli.TrailingCommandArgs) {
				words = words[2:]
			}
			out, status := s.Run(append(slices.Clone(path), words...)...)
			if status != 0 || !strings.Contains(out, "Usage: cluster "+strings.Join(path, " ")) {
				t.Errorf("%v %s: status %d, want 0 and the usage:\n%s", path, flag, status, out)
			}
			_, examples, found := strings.Cut(out, "Example:\n\n")
			if !found {
				t.Errorf("%v has no example", path)
				continue
			}
			examples, _, _ = strings.Cut(examples, "\n\n")
			for example := range strings.SplitSeq(examples, "\n") {
				example = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(example), "source <("), ")")
				if _, command, piped := strings.Cut(example, " | cluster "); piped {
					example = "cluster " + command
				}
				words := splitScriptLine(example)
				if words[0] != "cluster" {
					t.Errorf("%v: %q is not a cluster command", path, example)
					continue
				}
				if line, err := cli.ParseCommandLine(commands, words[1:]); err != nil || line.Help || !slices.Contains(c.Names(), line.Path[len(line.Path)-1].Name) && !c.Hidden {
					t.Errorf("%v: example %q cannot be read as this command: %v", path, example, err)
				}
			}
		}
	})
	for _, group := range [][]string{{"help", "-all"}, {"job"}, {"job", "-h"}, {"help", "alloc"}, {"--all", "-h"}} {
		if out, status := s.Run(group...); status != 0 || !strings.Contains(out, "Commands\n") {
			t.Errorf("%v: status %d, want 0 and a command list:\n%s", group, status, out)
		}
	}
}

// Every command must reject extra arguments without exiting the test process.
func TestEveryCommandRejectsExtraArguments(t *testing.T) {
	s := newSession(t)
	walkLeafCommands(s.App(io.Discard, io.Discard).Commands(), nil, func(path []string, c *cli.Command) {
		if strings.HasSuffix(strings.TrimSuffix(c.ArgsUsage, "]"), "…") { // it accepts any number
			return
		}
		want := exitcode.Error
		if c.Name == "plan" {
			want = exitcode.PlanError
		}
		if out, status := s.Run(append(slices.Clone(path), "a", "b", "c", "d")...); status != want || !strings.Contains(out, "too many") {
			t.Errorf("%v a b c d: status %d\n%s\nwant status %d and \"too many\"", path, status, out, want)
		}
	})
}

// As in Docker Compose, -f before the subcommand names a file, and a command line starts after the service.
func TestComposeFlagsAreReadAsComposeDoes(t *testing.T) {
	commands := newSession(t).App(io.Discard, io.Discard).Commands()
	for args, want := range map[string]string{
		"compose -f a.yaml logs -f web":     "compose logs -file=a.yaml -follow -- web",
		"compose -p shop run -T web --help": "compose run -project-name=shop -no-tty -- web --help",
		"kube get -oyaml -n shop":           "kube get -output=yaml -namespace=shop --",
		"kube apply --dry-run=client -f a":  "kube apply -dry-run=true -filename=a --",
		"kube exec -it web -- ls -l":        "kube exec -stdin -tty -- web ls -l",
		"compose exec web ls -l":            "compose exec -- web ls -l",
	} {
		if line, err := cli.ParseCommandLine(commands, strings.Fields(args)); err != nil || strings.Join(line.Argv, " ") != want {
			t.Errorf("%s: got %q, %v; want %q", args, line.Argv, err, want)
		}
	}
}
