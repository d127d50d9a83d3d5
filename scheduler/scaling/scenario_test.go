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
func (w *groupSim) start() {
	for len(w.in.Running) < w.in.Count && !w.stuck {
		w.in.Running = append(w.in.Running, w.in.Now)
	}
	w.in.Running = w.in.Running[:min(len(w.in.Running), w.in.Count)]
}

func (w *groupSim) command(t *testing.T, words []string) string {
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
		said := ""
		for range times {
			said += w.evaluate(t, figures)
		}
		if said == "" {
			return fmt.Sprintf("%s  %d instances\n", w.clock(), w.in.Count)
		}
		return said
	case "stuck", "free":
		w.stuck = words[0] == "stuck"
		w.start()
	case "scale":
		w.in.Count, w.in.Changed = number(words[1]), w.in.Now
		w.start()
	case "advance":
		d, err := time.ParseDuration(words[1])
		if err != nil {
			t.Fatal(err)
		}
		w.in.Now = w.in.Now.Add(d)
	case "forget":
		w.in.Past = scaling.History{}
	default:
		t.Fatalf("unknown command %q", words)
	}
	return ""
}

func (w *groupSim) clock() string { return w.in.Now.Format("15:04:05") }

func (w *groupSim) evaluate(t *testing.T, figures []string) (said string) {
	t.Helper()
	w.in.Now = w.in.Now.Add(w.in.Rules.Interval)
	w.in.Figures = nil
	for _, text := range figures {
		w.in.Figures = append(w.in.Figures, w.parseMetric(t, text))
	}
	d := scaling.Decide(w.in)
	if d.Count != w.in.Count {
		said = fmt.Sprintf("%s  %d → %d  %s\n", w.clock(), w.in.Count, d.Count, d.Why)
		w.in.Count, w.in.Changed = d.Count, w.in.Now
	}
	if d.Trouble.Kind != w.trouble && d.Trouble.Kind != "" {
		said += fmt.Sprintf("%s  trouble: %s\n", w.clock(), d.Trouble.Text)
	}
	w.in.Past, w.trouble = d.Past, d.Trouble.Kind
	w.start()
	return said
}

func (w *groupSim) parseMetric(t *testing.T, text string) scaling.Metric {
	if text == "-" {
		return scaling.Metric{Missing: "connection refused"}
	}
	if text, partial := strings.CutSuffix(text, "?"); partial {
		metric := w.parseMetric(t, text)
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
		if len(w.in.Running) == 0 {
			return scaling.Metric{Missing: "no instance runs"}
		}
		value /= float64(len(w.in.Running))
	}
	return scaling.Metric{Value: value, Busy: busy}
}
