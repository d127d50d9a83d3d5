package cluster

import (
	"strings"
	"testing"
)

func TestSignalNumber(t *testing.T) {
	for text, want := range map[string]int{
		"SIGTERM": 15, "SIGTERM ": 15, "\tsigterm\n": 15, "term": 15, "15": 15, " 9 ": 9, "SIG15": 15, "SIGKILL": 9, "SIGRTMIN": 34, "SIGRTMIN+3": 37, "rtmin+3": 37, "SIGRTMAX": 64, "SIGRTMAX-2": 62,
		"64": 64, "SIGNULL": 0, "0": 0, "SIGIO": 29, "SIGPOLL": 29, "SIGPWR": 30,
	} {
		if got, err := SignalNumber(text); got != want || err != nil {
			t.Errorf("%q is %d, %v, want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"SIGTREM": `did you mean "SIGTERM"?`, "": `unknown signal ""`, "SIG": "unknown signal", "-1": "unknown signal", "65": "unknown signal", "1.5": "unknown signal", "SIGRTMIN-1": "unknown signal", "SIGRTMIN+31": "unknown signal",
		"SIGRTMAX+1": "unknown signal", "SIGRTMIN+": "unknown signal", "SIG TERM": "unknown signal", "15s": "unknown signal",
	} {
		if got, err := SignalNumber(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is %d, %v, want %s", text, got, err, want)
		}
	}
	for _, name := range strings.Split(Signals, ",") {
		if _, err := SignalNumber(name); err != nil {
			t.Errorf("advertised signal %s: %v", name, err)
		}
	}
}
