package hostreboot

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// fakeSystemd never runs a command.
type fakeSystemd struct {
	unit, state string
	rebootErr   error
	reboots     int
}

func (s *fakeSystemd) rebooter() *Rebooter {
	return &Rebooter{bootID: "first", pids: []int{40, 30}, logger: slog.New(slog.DiscardHandler), systemctl: func(args ...string) (string, error) {
		switch {
		case args[0] == "reboot":
			s.reboots++
			return "", s.rebootErr
		case args[len(args)-1] == unit:
			return s.unit, nil
		}
		return "SystemState=" + s.state + "\n", nil
	}}
}

const installed = "MainPID=40\nUnitFileState=enabled\n"

func TestOnlyTheHostsEnabledServiceReboots(t *testing.T) {
	for properties, refusal := range map[string]string{
		installed:                              "",
		"MainPID=30\nUnitFileState=enabled\n":  "", // the supervisor
		"":                                     "does not run as",
		"MainPID=0\nUnitFileState=\n":          "does not run as",
		"MainPID=41\nUnitFileState=enabled\n":  "does not run as", // another agent on the same host
		"MainPID=40\nUnitFileState=disabled\n": "systemctl enable",
	} {
		systemd := &fakeSystemd{unit: properties}
		r := systemd.rebooter()
		reported, err := r.boot().Refusal, r.reboot("first")
		if allowed := refusal == ""; allowed != (reported == "") || !strings.Contains(reported, refusal) || allowed != (err == nil) || allowed != (systemd.reboots == 1) {
			t.Errorf("%q: refusal %q, error %v and %d reboots, want the refusal %q", properties, reported, err, systemd.reboots, refusal)
		}
	}
}

func TestRepeatedRequestRebootsOnce(t *testing.T) {
	systemd := &fakeSystemd{unit: installed}
	r := systemd.rebooter()
	for i, c := range []struct {
		bootID string
		want   int
	}{{"earlier", 0}, {"", 0}, {"first", 1}, {"first", 1}} {
		if err := r.reboot(c.bootID); err != nil || systemd.reboots != c.want || r.boot().Rebooting != (c.want == 1) {
			t.Errorf("request %d: error %v and %d reboots, want %d", i, err, systemd.reboots, c.want)
		}
	}
}

func TestFailedCommandCountsOnlyIfTheHostKeepsRunning(t *testing.T) {
	systemd := &fakeSystemd{unit: installed, state: "running", rebootErr: errors.New("operation inhibited")}
	r := systemd.rebooter()
	if err := r.reboot("first"); cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "inhibited") {
		t.Errorf("got %v, want the command's error", err)
	}
	systemd.state = "stopping"
	if err := r.reboot("first"); err != nil || !r.boot().Rebooting {
		t.Errorf("got %v, want the shutdown to count as the reboot", err)
	}
}

func TestRebootThatDidNotHappenCanBeRepeated(t *testing.T) {
	for state, want := range map[string]int{"running": 2, "stopping": 1} {
		synctest.Test(t, func(t *testing.T) {
			systemd := &fakeSystemd{unit: installed, state: state}
			r := systemd.rebooter()
			first := r.reboot("first")
			time.Sleep(shutdownDelay)
			rebooting := r.boot().Rebooting
			if err := errors.Join(first, r.reboot("first")); err != nil || systemd.reboots != want || rebooting != (want == 1) {
				t.Errorf("%s: error %v, rebooting %v and %d reboots, want %d", state, err, rebooting, systemd.reboots, want)
			}
		})
	}
}
