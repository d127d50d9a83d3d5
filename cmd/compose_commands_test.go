package cmd

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// TestComposeGuideListsWhatIsMissing checks the manual's table. With -rewrite, it writes it first.
func TestComposeGuideListsWhatIsMissing(t *testing.T) {
	const page, heading = "docs/reference/compose-commands.md", "## Commands and flags that are missing\n"
	var rows []cli.Pair
	for _, u := range cli.ComposeUnsupported {
		var usages []string
		for _, flag := range u.Flags {
			if len(flag) > 1 {
				usages = append(usages, "`"+strings.TrimSpace(u.Command+" --"+flag)+"`")
			}
		}
		switch {
		case u.Command == "":
			usages[0] += ", with most commands"
		case len(usages) == 0:
			usages = []string{"`" + u.Command + "`"}
		}
		rows = append(rows, cli.Pair{Key: strings.Join(usages, ", "), Value: u.Instead})
	}
	var want strings.Builder
	writeTable(&want, cli.Pair{Key: "Compose", Value: "instead"}, rows)

	before, section, _ := strings.Cut(readRepoFile(t, page), heading)
	table := regexp.MustCompile(`(?m)(^\|.*\n)+\n`).FindString(section)
	if table == "" {
		t.Fatalf("%s has no table under %q", page, heading)
	}
	if *rewrite {
		if err := os.WriteFile(filepath.Join(root, page), []byte(before+heading+strings.Replace(section, table, want.String(), 1)), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if table != want.String() {
		t.Errorf("%s is stale: edit cli.ComposeUnsupported, and run `go generate` in the repository root", page)
	}
}

func TestUnsupportedComposeUsageIsRefusedByName(t *testing.T) {
	commands := newSession(t).App(io.Discard, io.Discard).Commands()
	for _, u := range cli.ComposeUnsupported {
		var lines [][]string
		for _, flag := range u.Flags {
			if u.Command == "" {
				lines = append(lines, []string{"compose", "--" + flag, "down"}, []string{"compose", "down", "--" + flag})
			} else {
				lines = append(lines, []string{"compose", u.Command, "--" + flag})
			}
		}
		if lines == nil {
			lines = [][]string{{"compose", "-p", "shop", u.Command, "--any-flag"}}
		}
		for _, line := range lines {
			if _, err := cli.ParseCommandLine(commands, line); err == nil || !strings.HasSuffix(err.Error(), u.Instead) {
				t.Errorf("%v: got %v, want the advice %q", line, err, u.Instead)
			}
		}
		for _, advice := range regexp.MustCompile("`cluster ([^`]+)`").FindAllStringSubmatch(u.Instead, -1) {
			if line, err := cli.ParseCommandLine(commands, strings.Fields(advice[1])); err != nil || line.Help {
				t.Errorf("the advice %s is not a valid command: %v", advice[0], err)
			}
		}
	}
}

func TestComposeShortFlags(t *testing.T) {
	commands := newSession(t).App(io.Discard, io.Discard).Commands()
	for input, want := range map[string]string{
		"ps -aq":                       "ps -all -quiet --",
		"exec -it web sh -ec x":        "exec -tty -- web sh -ec x",
		"run -p shop web":              "run -project-name=shop -- web",
		"-p shop run -p 8080:80 web":   "run -project-name=shop -publish=8080:80 -- web",
		"run -p=53/udp -v /a:/b web x": "run -publish=53/udp -volume=/a:/b -- web x",
		"-f a.yaml version -f json":    "version -file=a.yaml -format=json --",
	} {
		line, err := cli.ParseCommandLine(commands, strings.Fields("compose "+input))
		if got := strings.Join(line.Argv, " "); err != nil || got != "compose "+want {
			t.Errorf("%s: got %q, %v; want %q", input, got, err, want)
		}
	}
}

func TestComposeConfig(t *testing.T) {
	file := writeProject(t, map[string]string{".env": "TAG=7", "site": "", "web.env": "FROM_FILE=1", "broken.yaml": "services: {web: {depends_on: [gone]}}", "compose.yaml": `
services:
  web: {image: "web:${TAG:-1}", env_file: web.env, depends_on: [db], volumes: ["./site:/site:ro"], command: echo $$HOME}
  db: {build: ., volumes: ["data:/data"]}
  cache: {image: cache, networks: [back]}
  tool: {image: "${TOOL:?}", profiles: [tools, debug]}
volumes: {data: , unused: }
networks: {back: }
`})
	t.Setenv("TOOL", "tool")
	dir := regexp.QuoteMeta(filepath.Dir(file))
	for _, test := range []struct{ flags, want, absent string }{
		{"", `(?s)echo\n +- \$\$HOME.*FROM_FILE.*source: ` + dir + `/site.*unused`, "tool"},
		{"--format json web", `(?s)^\{.*"db": .*"image": "web:7".*\}\n$`, "cache|unused"},
		{"--services", `^cache\ndb\nweb\n$`, ""},
		{"--services --no-interpolate", `^cache\ndb\ntool\nweb\n$`, ""},
		{"--volumes", `^data\n$`, ""},
		{"--volumes --all-resources", `^data\nunused\n$`, ""},
		{"--networks", `^back\ndefault\n$`, ""},
		{"--profiles", `^debug\ntools\n$`, ""},
		{"--images", `^cache\nshop-db\nweb:7\n$`, ""},
		{"--images tool", `^tool\n$`, ""},
		{"--environment", `(?m)^TAG=7$`, ""},
		{"--variables", `(?m)^TAG +false +1 .*\nTOOL +true`, "HOME"},
		{"--variables --format json", `"DefaultValue": "1"`, ""},
		{"--hash web,db", `^db [0-9a-f]{64}\nweb [0-9a-f]{64}\n$`, ""},
		{"--hash gone", `Error: .*gone`, ""},
		{"--no-interpolate", `(?s)echo \$\$HOME.*web:\$\{TAG:-1\}`, `\$\$\$`},
		{"--no-env-resolution", `web\.env`, "FROM_FILE"},
		{"--no-path-resolution --no-env-resolution", `source: \./site`, ""},
		{"--no-normalize", `image: cache`, "shop_default"},
		{"-f " + filepath.Join(filepath.Dir(file), "broken.yaml"), `Error: .*gone`, ""},
		{"--no-consistency -f " + filepath.Join(filepath.Dir(file), "broken.yaml"), `gone:`, "Error"},
		{"--format toml", `Error: .*expected yaml or json`, ""},
		{"-q --ansi never --progress plain --parallel 1 --compatibility", `^$`, ""},
		{"--ansi sometimes", `Error: .*expected auto, always or never`, ""},
	} {
		out, status := newSession(t).Run(slices.Concat([]string{"compose", "-f", file, "config"}, strings.Fields(test.flags))...)
		failed := strings.HasPrefix(test.want, "Error")
		if !regexp.MustCompile(test.want).MatchString(out) || test.absent != "" && regexp.MustCompile(test.absent).MatchString(out) || (status != 0) != failed {
			t.Errorf("config %s: status %d; want %q and not %q in:\n%s", test.flags, status, test.want, test.absent, out)
		}
	}

	saved := filepath.Join(t.TempDir(), "all.yaml")
	printed, _ := newSession(t).Run("compose", "-f", file, "config")
	out, _ := newSession(t).Run("compose", "-f", file, "config", "-o", saved)
	if text, err := os.ReadFile(saved); out != "" || string(text) != printed {
		t.Errorf("config -o printed %q, and wrote %q, %v; want the project in the file only", out, text, err)
	}
}

func TestComposeVersion(t *testing.T) {
	for flags, format := range map[string]string{"": "Cluster Compose version v%s\n", "--short": "%s\n", "-f json": `{"version":"v%s"}` + "\n"} {
		out, status := newSession(t).Run(strings.Fields("compose -f missing.yaml -p shop version " + flags)...)
		if want := fmt.Sprintf(format, devVersion); status != 0 || out != want {
			t.Errorf("version %s: got %q and status %d, want %q", flags, out, status, want)
		}
	}
}
