package scaling_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/storytest"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/scheduler/scaling"
)

// TestScenarios runs the scenarios in testdata. Each starts with a scaling block from a job file,
// on a Monday at 08:00. A line that starts with "> " is a command, and the lines after it are the
// expected output:
//
//	look METRIC… [xN]  evaluate the group (N times) at its policy's interval. Metrics are in the
//	                   order of the check names: - is missing, 400/n is 400 divided by the running
//	                   allocations, 0+ is a busy group, and 50? is partial data
//	stuck, free        new allocations stay pending; they start after all
//	scale COUNT        a user scales the group
//	advance DURATION   time passes without evaluations
//	forget             a new leader takes over, without the history
func TestScenarios(t *testing.T) { storytest.Play(t, "testdata", play) }

// groupSim is a group with its autoscaler.
type groupSim struct {
	in        scaling.Input
	stuck     bool
	startTime time.Time
	trouble   string
}

// play runs the commands of a scenario, and returns it with their output.
func play(t *testing.T, text string) string {
	block, story, found := strings.Cut(text, "\n}\n")
	if !found {
		t.Fatal("the scenario does not begin with a scaling block")
	}
	block += "\n}\n"
	w := newGroupSim(t, block)
	var out strings.Builder
	out.WriteString(block)
	answered := false
	for line := range strings.Lines(story) {
		command, isCommand := strings.CutPrefix(strings.TrimSuffix(line, "\n"), "> ")
		switch {
		case isCommand:
			answered = true
			out.WriteString(line + w.command(t, strings.Fields(command)))
		case strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#"):
			answered = false
			out.WriteString(line)
		case !answered:
			t.Fatalf("unrecognized line: %s", line)
		}
	}
	return out.String()
}

// parseScaling parses the scaling block of a job file.
func parseScaling(t testing.TB, block string) (*cluster.TaskGroup, cluster.Problems) {
	t.Helper()
	var lines []string
	for line := range strings.Lines(block) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	text := "job \"j\" {\n group \"g\" {\n" + strings.Join(lines, "") + "\n task \"t\" {\n driver = \"raw_exec\"\n config {\n command = \"true\"\n }\n }\n }\n}\n"
	found, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: "scaling", Text: []byte(text)}})
	if err != nil {
		t.Fatal(err)
	}
	_, odd := found.Job.TaskGroups[0].Scaling.Rules()
	return &found.Job.TaskGroups[0], odd
}

func newGroupSim(t testing.TB, block string) *groupSim {
	g, odd := parseScaling(t, block)
	if len(odd) > 0 {
		t.Fatal(odd)
	}
	rules, _ := g.Scaling.Rules()
	w := &groupSim{startTime: time.Date(2027, 3, 1, 8, 0, 0, 0, time.UTC)}
	w.in = scaling.Input{Now: w.startTime, Rules: rules, Min: int(*g.Scaling.Min), Max: int(*g.Scaling.Max), Count: g.Count}
	w.start()
	return w
}

// start adjusts the running allocations to the desired count.
func (s *groupSim) start() {
	for len(s.in.Running) < s.in.Count && !s.stuck {
		s.in.Running = append(s.in.Running, s.in.Now)
	}
	s.in.Running = s.in.Running[:min(len(s.in.Running), s.in.Count)]
}

func (s *groupSim) command(t *testing.T, words []string) string {
	t.Helper()
	number := func(text string) int {
		n, err := strconv.Atoi(text)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	switch words[0] {
	case "look":
		times, figures := 1, words[1:]
		if last := words[len(words)-1]; strings.HasPrefix(last, "x") {
			times, figures = number(last[1:]), figures[:len(figures)-1]
		}
		output := ""
		for range times {
			output += s.evaluate(t, figures)
		}
		if output == "" {
			return fmt.Sprintf("%s  %d instances\n", s.clock(), s.in.Count)
		}
		return output
	case "stuck", "free":
		s.stuck = words[0] == "stuck"
		s.start()
	case "scale":
		s.in.Count, s.in.Changed = number(words[1]), s.in.Now
		s.start()
	case "advance":
		d, err := time.ParseDuration(words[1])
		if err != nil {
			t.Fatal(err)
		}
		s.in.Now = s.in.Now.Add(d)
	case "forget":
		s.in.Past = scaling.History{}
	default:
		t.Fatalf("unknown command %q", words)
	}
	return ""
}

func (s *groupSim) clock() string { return s.in.Now.Format("15:04:05") }

func (s *groupSim) evaluate(t *testing.T, figures []string) (output string) {
	t.Helper()
	s.in.Now = s.in.Now.Add(s.in.Rules.Interval)
	s.in.Figures = nil
	for _, text := range figures {
		s.in.Figures = append(s.in.Figures, s.parseMetric(t, text))
	}
	d := scaling.Decide(s.in)
	if d.Count != s.in.Count {
		output = fmt.Sprintf("%s  %d → %d  %s\n", s.clock(), s.in.Count, d.Count, d.Why)
		s.in.Count, s.in.Changed = d.Count, s.in.Now
	}
	if d.Trouble.Kind != s.trouble && d.Trouble.Kind != "" {
		output += fmt.Sprintf("%s  trouble: %s\n", s.clock(), d.Trouble.Text)
	}
	s.in.Past, s.trouble = d.Past, d.Trouble.Kind
	s.start()
	return output
}

func (s *groupSim) parseMetric(t *testing.T, text string) scaling.Metric {
	if text == "-" {
		return scaling.Metric{Missing: "connection refused"}
	}
	if text, partial := strings.CutSuffix(text, "?"); partial {
		metric := s.parseMetric(t, text)
		metric.Partial = "a store is down"
		return metric
	}
	text, busy := strings.CutSuffix(text, "+")
	total, shared := strings.CutSuffix(text, "/n")
	value, err := strconv.ParseFloat(total, 64)
	if err != nil {
		t.Fatal(err)
	}
	if shared {
		if len(s.in.Running) == 0 {
			return scaling.Metric{Missing: "no instance runs"}
		}
		value /= float64(len(s.in.Running))
	}
	return scaling.Metric{Value: value, Busy: busy}
}
