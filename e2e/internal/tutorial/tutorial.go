// Package tutorial reads the steps of the manual's tutorials, so that tests run what the pages show.
package tutorial

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Hosts are the hosts on which a step can run.
var Hosts = []string{"laptop", "first", "second", "third"}

// stepHeader is the first line of a block: an optional file name, the hosts, and whether to poll.
var stepHeader = regexp.MustCompile(`^# (?:(\S+) )?on (\w+(?: and \w+)*)(, until you see the output below)?\n`)

// Step is one block of a tutorial: commands to run or a file to write.
type Step struct {
	Line   int
	Hosts  []string
	File   string // "" for commands
	Text   string
	Poll   bool     // repeat the commands until the output matches
	Expect []string // lines of the output, in any order; … matches any text
}

// Read returns the steps of a Markdown file, which must have at least one.
func Read(path string) ([]Step, error) {
	page, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	steps, err := parse(string(page))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if len(steps) == 0 {
		return nil, fmt.Errorf("read %s: it has no steps", path)
	}
	return steps, nil
}

// parse returns the steps of a page. A block that is neither a step nor the expected output
// of one is an error, so the page cannot show anything that the test does not run.
func parse(page string) ([]Step, error) {
	var steps []Step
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
		step := Step{Line: i + 1, Text: strings.Join(lines[i+1:i+1+length], "")}
		i += length + 1
		header, last := stepHeader.FindStringSubmatch(step.Text), len(steps)-1
		switch {
		case language == "text\n" && last >= 0 && steps[last].File == "" && steps[last].Expect == nil:
			steps[last].Expect = strings.Split(strings.TrimSpace(step.Text), "\n")
		case header != nil && (language == "sh\n" && header[1] == "" || (language == "hcl\n" || language == "yaml\n") && header[1] != ""):
			step.File, step.Hosts, step.Poll = header[1], strings.Split(header[2], " and "), header[3] != ""
			steps = append(steps, step)
		default:
			return nil, fmt.Errorf("line %d: expected sh that starts with `# on HOST`, "+
				"hcl or yaml that starts with `# FILE on HOST`, or text with the output of the previous commands", step.Line)
		}
	}
	for _, step := range steps {
		if step.Poll && step.Expect == nil {
			return nil, fmt.Errorf("line %d: the expected output is missing", step.Line)
		}
		for _, host := range step.Hosts {
			if !slices.Contains(Hosts, host) {
				return nil, fmt.Errorf("line %d: unknown host %q", step.Line, host)
			}
		}
	}
	return steps, nil
}

// Script returns the shell commands that perform the step.
func (s Step) Script() string {
	if s.File != "" {
		return fmt.Sprintf("cat >%s <<'END_OF_FILE'\n%sEND_OF_FILE", s.File, s.Text)
	}
	return s.Text
}

// Match checks that each expected line matches a whole line of the output, ignoring alignment.
func (s Step) Match(output string) error {
	var normalized strings.Builder
	for line := range strings.Lines(output) {
		fmt.Fprintln(&normalized, strings.Join(strings.Fields(line), " "))
	}
	for _, line := range s.Expect {
		pattern := "(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$"
		if !regexp.MustCompile(pattern).MatchString(normalized.String()) {
			return fmt.Errorf("no line matches %q in:\n%s", line, output)
		}
	}
	return nil
}
