package checks

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

const second = int64(time.Second)

// statusByLetter decodes the check statuses in the tables below.
var statusByLetter = map[byte]string{'p': cluster.CheckPending, 's': cluster.CheckSuccess, 'w': cluster.CheckWarning, 'f': cluster.CheckFailure}

func TestCheckStatusThresholds(t *testing.T) {
	for _, c := range []struct {
		name    string
		check   cluster.Check
		begins  string
		answers string
		stands  string // the status after each result
	}{
		{"at once", cluster.Check{}, "", "sfswf", "sfswf"},
		{"passing after three", cluster.Check{SuccessBeforePassing: 3}, "", "ssfsssf", "ppfffsf"},
		{"critical after three", cluster.Check{FailuresBeforeCritical: 3}, "passing", "ffsfffs", "sssssfs"},
		{"warning before critical", cluster.Check{FailuresBeforeCritical: 3, FailuresBeforeWarning: 2}, "passing", "fffffs", "swfffs"},
		{"a failure never improves the status", cluster.Check{FailuresBeforeCritical: 3, FailuresBeforeWarning: 1}, "critical", "fff", "ppf"},
		{"a warning is a success", cluster.Check{SuccessBeforePassing: 2}, "", "sww", "pww"},
		{"from a warning", cluster.Check{SuccessBeforePassing: 2, FailuresBeforeCritical: 2}, "warning", "sfsffss", "wwwwffs"},
	} {
		c.check.InitialStatus = c.begins
		policy := NewService(&c.check, InitialStatus(&c.check))
		var last strings.Builder
		for i := range len(c.answers) {
			last.WriteByte(policy.Observe(Result{Status: statusByLetter[c.answers[i]]}).Status[0])
		}
		if last.String() != c.stands {
			t.Errorf("%s: %s comes to %s, want %s", c.name, c.answers, &last, c.stands)
		}
	}
}

func TestCheckRestartAfterGrace(t *testing.T) {
	for _, c := range []struct {
		name     string
		rule     cluster.CheckRestart
		stands   string // the status in each 10-second interval, from second 10
		restarts string // "!" marks a restart
	}{
		{"never", cluster.CheckRestart{}, "ffffff", "......"},
		{"first failure", cluster.CheckRestart{Limit: 1}, "sfsff", ".!.!!"},
		{"third consecutive failure", cluster.CheckRestart{Limit: 3}, "ffsffffff", ".....!..!"},
		{"after the grace period", cluster.CheckRestart{Limit: 2, Grace: 35 * time.Second}, "ffffff", "....!."},
		{"a warning", cluster.CheckRestart{Limit: 2}, "wfw", ".!."},
		{"ignored warning", cluster.CheckRestart{Limit: 2, IgnoreWarnings: true}, "wfwff", "....!"},
		{"before the first result", cluster.CheckRestart{Limit: 1}, "ppf", "..!"},
	} {
		policy := NewService(&cluster.Check{Interval: 10 * time.Second, CheckRestart: &c.rule}, cluster.CheckPending)
		var restarts strings.Builder
		for i := range len(c.stands) {
			restart := policy.Observe(Result{Status: statusByLetter[c.stands[i]], End: int64(10+10*i) * second}).Restart
			restarts.WriteByte(map[bool]byte{false: '.', true: '!'}[restart])
		}
		if restarts.String() != c.restarts {
			t.Errorf("%s: %s restarts %s, want %s", c.name, c.stands, &restarts, c.restarts)
		}
	}
}

// Checks that are due at nearly the same time run together, and each keeps its interval.
func TestCheckIntervalsAreAligned(t *testing.T) {
	for _, start := range []time.Duration{0, 1, 30 * time.Millisecond, 99 * time.Millisecond} {
		at := int64(start)
		for i := range 5 {
			at += int64(alignInterval(at, time.Second))
			if want := int64(i+1) * second; at != want {
				t.Errorf("started at %v: check runs at %v, want %v", start, time.Duration(at), time.Duration(want))
			}
			at += int64(20 * time.Millisecond) // response time
		}
	}
}

func TestExtraHealthCheckRunsAreNotRetries(t *testing.T) {
	check := cluster.Check{Interval: 10 * time.Second, FailuresBeforeCritical: 3}
	policy := NewContainer(check, cluster.CheckPending, 2*time.Second, 30*second)
	at, runs, last := int64(0), 0, Verdict{}
	until := func(status string) time.Duration {
		for ; ; runs++ {
			last = policy.Observe(Result{Status: status, Start: at, End: at})
			if last.Status == status {
				return time.Duration(at)
			}
			at += int64(last.Wait)
		}
	}
	if got := until(cluster.CheckFailure); got != 50*time.Second || runs < 25 {
		t.Errorf("unhealthy after %v and %d runs, want after the regular runs at 30s, 40s and 50s", got, runs)
	}
	until(cluster.CheckSuccess)
	if last.Wait != check.Interval {
		t.Errorf("a healthy container is checked again after %v, want %v", last.Wait, check.Interval)
	}
	if got := until(cluster.CheckFailure); got != 70*time.Second {
		t.Errorf("unhealthy again at %v, want at the third failure", got)
	}
}

func TestContainerThatIsStartingAgainIsPolledWithPauses(t *testing.T) {
	policy := NewPolledContainer(cluster.CheckSuccess, 5*time.Second, time.Second)
	for at := second; at < 60*second; {
		wait := policy.Observe(Result{Status: cluster.CheckPending, Start: at, End: at}).Wait
		if wait <= 0 {
			t.Fatalf("at %v, the next poll is in %v", time.Duration(at), wait)
		}
		at += int64(wait)
	}
}

func TestProbeThresholds(t *testing.T) {
	spec := &cluster.Probe{Type: cluster.ProbeExec, Interval: 10 * time.Second, SuccessThreshold: 2, FailureThreshold: 2}
	results := map[rune]string{'+': cluster.CheckSuccess, '-': cluster.CheckFailure, 'x': cluster.CheckFailure, '?': cluster.CheckPending}
	for tests, want := range map[string]string{ // x is the failure of an extra test
		"+": "pending", "++": "success", "+-+": "pending", "xxx-": "pending", "--": "failure",
		"++-": "success", "++-+-": "success", "++-?": "success", "++-?-": "failure", "--+": "failure", "--++": "success",
	} {
		p := NewProbe(cluster.ReadinessProbe, spec, false, 0)
		for _, test := range tests {
			p.regular = test != 'x'
			p.Observe(Result{Status: results[test]})
		}
		if p.status != want {
			t.Errorf("after %s, the status is %s, want %s", tests, p.status, want)
		}
	}
	p := NewProbe(cluster.ReadinessProbe, spec, false, 0)
	if v := p.Observe(Result{Status: cluster.CheckFailure, End: 2 * second}); v.Wait != 500*time.Millisecond || p.regular {
		t.Errorf("before the first success, the next test is in %s, regular %v; want an extra one soon", v.Wait, p.regular)
	}
	if v := p.Observe(Result{Status: cluster.CheckSuccess}); v.Wait != spec.Interval || !p.regular {
		t.Errorf("after a success, the next test is in %s, regular %v; want the interval", v.Wait, p.regular)
	}
}

func TestFailuresOfPausedTaskOnlyStopItsTraffic(t *testing.T) {
	const interval = 10 * time.Second
	check := cluster.Check{Interval: interval, FailuresBeforeCritical: 2, SuccessBeforePassing: 2,
		CheckRestart: &cluster.CheckRestart{Limit: 1}}
	spec := &cluster.Probe{Interval: interval, SuccessThreshold: 1, FailureThreshold: 2}
	const results = "sFFFssff" // F is a failure while the task is paused
	for _, c := range []struct {
		name   string
		policy Policy
		want   string // the status after each result, or "!" for check_restart
	}{
		{"service", NewService(&check, cluster.CheckSuccess), "ssfffss!"},
		{"container", NewContainer(check, cluster.CheckSuccess, interval, 0), "ssppsssf"},
		{"polled container", NewPolledContainer(cluster.CheckSuccess, interval, interval), "spppssff"},
		{"readiness", NewProbe(cluster.ReadinessProbe, spec, true, 0), "ssffsssf"},
		{"liveness", NewProbe(cluster.LivenessProbe, spec, false, 0), "sssssssf"},
	} {
		var got []byte
		for i, letter := range []byte(strings.ToLower(results)) {
			at := int64(i+1) * int64(interval)
			v := c.policy.Observe(Result{Status: statusByLetter[letter], Paused: results[i] == 'F', Start: at, End: at})
			got = append(got, map[bool]byte{false: v.Status[0], true: '!'}[v.Restart])
		}
		if string(got) != c.want {
			t.Errorf("%s: %s comes to %s, want %s", c.name, results, got, c.want)
		}
	}
}

func TestBrokenConnectionHintsAtPortMapping(t *testing.T) {
	ports := []cluster.AllocatedPort{{Label: "admin", Value: 20001}, {Label: "http", Value: 20000, To: 80}}
	for _, c := range []struct {
		label, output string
		described     bool
	}{
		{"http", "nomad: read: connection reset by peer", true}, {"http", "nomad: Get: EOF", true}, {"http", "nomad: dial: connection refused", true},
		{"http", "nomad: http ok", false}, {"http", "the page says EOF", false}, {"admin", "nomad: dial: connection refused", false},
	} {
		for driver, reported := range map[string]bool{"docker": c.described, "raw_exec": false} { // a process listens on the host port
			job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "app", Tasks: []cluster.Task{{Name: "app", Driver: driver}}}}}
			a := &cluster.Allocation{Job: job, TaskGroup: "app", Ports: ports}
			if got := PortHint(a, c.label, c.output); strings.Contains(got, "container port 80") != reported || !reported && got != "" {
				t.Errorf("%s of %s, %s: %q; want a port hint = %v", c.label, driver, c.output, got, reported)
			}
		}
	}
}
