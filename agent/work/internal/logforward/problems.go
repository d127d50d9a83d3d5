// This file reports a failing receiver and lost output to the user.

package logforward

import (
	"fmt"
	"sync"
	"time"
)

// reportInterval is the minimum time between two reports of a kind. A task keeps few events, and those
// of a flapping receiver must not push out the others.
const reportInterval = 10 * time.Minute

// problemReporter limits the rate of a forwarder's messages.
type problemReporter struct {
	send      func(string)
	lostFiles int // not reported yet; only the forwarder's goroutine uses it and lossAt
	lossAt    time.Time

	mu        sync.Mutex
	failureAt time.Time // of the last report
	isFailing bool      // the last report was a failure
}

func isDue(last time.Time) bool { return last.IsZero() || time.Since(last) >= reportInterval }

func (p *problemReporter) reportFailure(cause string) {
	p.mu.Lock()
	report := !p.isFailing && isDue(p.failureAt)
	if report {
		p.isFailing, p.failureAt = true, time.Now()
	}
	p.mu.Unlock()
	if report {
		p.send("cannot send output: " + cause + "; it waits in the task's log files. Check the receiver")
	}
}

func (p *problemReporter) reportRecovery() {
	p.mu.Lock()
	report := p.isFailing
	p.isFailing = false
	p.mu.Unlock()
	if report {
		p.send("sending output again")
	}
}

// reportLoss reports the files lost since the last report, if one is due or this is the last chance.
func (p *problemReporter) reportLoss(isLast bool) {
	if p.lostFiles == 0 || !isLast && !isDue(p.lossAt) {
		return
	}
	p.send(fmt.Sprintf("lines were lost: rotation deleted %d of the task's log files before they were sent. "+
		"Check the receiver, or raise max_files in the task's logs block", p.lostFiles))
	p.lostFiles, p.lossAt = 0, time.Now()
}
