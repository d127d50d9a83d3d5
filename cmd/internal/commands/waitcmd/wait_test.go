package waitcmd

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/monitor"
)

// A provisional result becomes final only after it has stayed unchanged for jobwatch.SettleDelay.
func TestProvisionalResultsSettle(t *testing.T) {
	a, begin := &waitTarget{}, time.Unix(1000, 0)
	provisional, other := monitor.Result{Done: true, Provisional: true, Text: "failed"}, monitor.Result{Done: true, Provisional: true, Text: "no room"}
	for _, c := range []struct {
		v       monitor.Result
		after   time.Duration
		settled bool
		again   time.Duration
	}{
		{monitor.Result{}, 0, true, 0},
		{provisional, 0, false, jobwatch.SettleDelay},
		{provisional, time.Second, false, jobwatch.SettleDelay - time.Second},
		{other, time.Second, false, jobwatch.SettleDelay}, // a different result restarts the delay
		{monitor.Result{}, 2 * time.Second, true, 0},
		{other, 3 * time.Second, false, jobwatch.SettleDelay}, // so does a result that reappears
		{other, 3*time.Second + jobwatch.SettleDelay, true, 0},
		{other, time.Minute, true, 0},
		{monitor.Result{Done: true, Text: "no room"}, time.Minute, true, 0},
	} {
		if settled := a.isSettled(c.v, begin.Add(c.after)); settled != c.settled || a.recheckAfter != c.again {
			t.Errorf("%+v after %v: settled %v, recheck in %v; want %v, %v", c.v, c.after, settled, a.recheckAfter, c.settled, c.again)
		}
	}
}
