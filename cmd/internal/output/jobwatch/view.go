// This file renders the deployment monitor's progress.

package jobwatch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// ProgressView is a live view on a terminal, and a plain log elsewhere.
type ProgressView struct {
	Out    *cli.Output
	Size   func() (cli.TerminalSize, bool)
	Live   bool
	last   *State
	Height int // lines in the frame on the screen
}

// NewProgressView returns a view that redraws itself on a terminal, and prints lines elsewhere.
func NewProgressView(c *cli.Context) *ProgressView {
	_, live := c.App.Terminal()
	return &ProgressView{Out: c.Out, Size: c.App.Terminal, Live: live && c.App.Getenv("TERM") != "dumb"}
}

func (v *ProgressView) update(s *State) {
	s.carryOverChecks(v.last)
	lines := s.changes(v.last)
	v.last = s
	if v.Live {
		v.redraw()
		return
	}
	for _, l := range lines {
		v.Out.Line("%s: %s", v.Out.Clock(), termfmt.OneLine(l))
	}
}

// Note prints a line outside the live view. The next frame starts below it.
func (v *ProgressView) Note(text string) {
	v.Height = 0
	v.Out.Line("%s: %s", v.Out.Clock(), termfmt.Printable(text))
}

// redraw draws the last state over the previous frame. It assumes 80x24 if the terminal's size is
// no longer available.
func (v *ProgressView) redraw() {
	size, ok := v.Size()
	if !ok {
		size = cli.TerminalSize{Width: 80, Height: 24}
	}
	v.Draw(liveViewLines(v.Out, v.last, max(size.Height-1, 1)), size)
}

// Draw replaces the previous frame with lines.
func (v *ProgressView) Draw(lines []string, size cli.TerminalSize) {
	var b strings.Builder
	if v.Height > 0 {
		fmt.Fprintf(&b, "\x1b[%dA\r", min(v.Height, max(size.Height-1, 1)))
	}
	for _, l := range lines {
		b.WriteString(termfmt.FitWidth(l, size.Width) + "\x1b[K\n")
	}
	b.WriteString("\x1b[J")
	v.Height = len(lines)
	fmt.Fprint(v.Out.Out, b.String())
}

// Wait returns on a wakeup or, if again is set, after length. Meanwhile it redraws the live view to
// keep its times current.
func (v *ProgressView) Wait(ctx context.Context, wake <-chan struct{}, length time.Duration, again bool) error {
	if !timeutil.Sleep(ctx, min(DebounceInterval, max(length, 0))) { // debounce bursts of changes
		return ctx.Err()
	}
	for {
		var tick <-chan time.Time
		if again || v.Live {
			tick = time.After(max(length, 0))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wake:
			return nil
		case <-tick:
			if again {
				return nil
			}
			if v.last != nil {
				v.redraw()
			}
		}
	}
}

// liveViewLines renders the state in at most height lines, omitting the least important ones.
func liveViewLines(o *cli.Output, s *State, height int) []string {
	lines := []string{o.Bold(fmt.Sprintf("Job %q, version %d", s.Job.ID, s.Job.Version))}
	if e := s.Evaluation(); e != nil {
		lines = append(lines, fmt.Sprintf("Evaluation %s  %s", s.FormatID(e.ID), o.Status(e.Status)))
	}
	if d := s.Deployment; d != nil && s.Until == UntilPlaced {
		lines = append(lines, fmt.Sprintf("Deployment %s  %s  %s", s.FormatID(d.ID), o.Status(d.Status), termfmt.Printable(d.StatusDescription)), "")
		lines = append(lines, o.TableLines(display.DeploymentRows(o, d))...)
		if s.needsPromotion() {
			lines = append(append(lines, ""), strings.Split(s.promotionHint(), "\n")...)
		}
		if text := s.manualHealthHint(); text != "" {
			lines = append(lines, "", text)
		}
	}
	if blocked := display.BlockedEvaluation(s.Evals); blocked != nil && s.Until == UntilPlaced {
		lines = append(lines, "")
		lines = append(lines, PlacementFailures(blocked)...)
	}
	if failing := s.checkChanges(nil); len(failing) > 0 {
		lines = append(append(lines, ""), failing...)
	}
	rows := [][]string{{"Allocation", "Node", "Group", "Version", "Status", "Health", "Last Event"}}
	shown := s.displayAllocs()
	waiting := slices.ContainsFunc(shown, func(a api.AllocListStub) bool { return s.waitReason(a) != "" })
	if waiting {
		rows[0] = slices.Insert(rows[0], 6, "Waiting For")
	}
	room := max(height-len(lines)-4, 3)
	for i, a := range shown {
		if i == room {
			break
		}
		row := []string{s.FormatID(a.ID), a.NodeName, a.TaskGroup, fmt.Sprint(a.JobVersion), display.WithDetail(a.ClientStatus.String(), display.AllocStatusDetail(a, false)), display.HealthLabel(a), lastEvent(o, a)}
		if waiting {
			row = slices.Insert(row, 6, cmp.Or(s.waitReason(a), "-"))
		}
		rows = append(rows, row)
	}
	if len(shown) > 0 {
		lines = append(append(lines, ""), o.TableLines(rows)...)
	}
	if len(shown) > room {
		lines = append(lines, o.Faint(fmt.Sprintf("and %d more", len(shown)-room)))
	}
	return lines[:min(len(lines), height)]
}

// lastEvent formats the latest event of any task of the allocation.
func lastEvent(o *cli.Output, a api.AllocListStub) string {
	var newest cluster.TaskEventView
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		if events := a.TaskStates[name].Events; len(events) > 0 && events[len(events)-1].Time >= newest.Time {
			newest = events[len(events)-1]
		}
	}
	if newest.Type == "" {
		return "-"
	}
	return newest.Type + ": " + termfmt.FirstLine(newest.DisplayMessage) + " (" + o.Ago(newest.Time) + ")"
}
