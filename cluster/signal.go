package cluster

import (
	"fmt"
	"strconv"
	"strings"
)

// signalNumbers maps Linux signal names without "SIG", including aliases, to numbers. SIGNULL has
// no effect on a task.
var signalNumbers = map[string]int{
	"NULL": 0, "HUP": 1, "INT": 2, "QUIT": 3, "ILL": 4, "TRAP": 5, "ABRT": 6, "IOT": 6, "BUS": 7, "FPE": 8, "KILL": 9, "USR1": 10, "SEGV": 11,
	"USR2": 12, "PIPE": 13, "ALRM": 14, "TERM": 15, "STKFLT": 16, "CHLD": 17, "CLD": 17, "CONT": 18, "STOP": 19, "TSTP": 20, "TTIN": 21, "TTOU": 22,
	"URG": 23, "XCPU": 24, "XFSZ": 25, "VTALRM": 26, "PROF": 27, "WINCH": 28, "IO": 29, "POLL": 29, "PWR": 30, "SYS": 31,
}

// The range of real-time signals for programs. libc reserves the two below it.
const firstRealTime, lastRealTime = 34, 64

// SignalNumber parses a signal such as "SIGTERM", "term", "15" or "SIGRTMIN+3", ignoring
// surrounding space. It returns the Linux signal number.
func SignalNumber(text string) (int, error) {
	name := strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(text)), "SIG")
	if n, known := signalNumbers[name]; known {
		return n, nil
	}
	n, err := strconv.Atoi(name)
	for base, from := range map[string]int{"RTMIN": firstRealTime, "RTMAX": lastRealTime} {
		if offset, ok := strings.CutPrefix(name, base); ok {
			n, err = from, nil
			if offset != "" {
				n, err = strconv.Atoi(offset)
				n += from
			}
			if n < firstRealTime {
				err = strconv.ErrRange
			}
		}
	}
	if err != nil || n < 0 || n > lastRealTime {
		return 0, fmt.Errorf("unknown signal %s%s", quote(text), didYouMean("SIG"+name, strings.Split(Signals, ",")))
	}
	return n, nil
}
