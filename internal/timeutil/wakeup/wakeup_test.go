package wakeup

import "testing"

func TestSendMergesSignalsWithoutBlocking(t *testing.T) {
	c := make(chan struct{}, 1)
	Send(c)
	Send(c)
	if len(c) != 1 {
		t.Errorf("%d signals are pending, want 1", len(c))
	}
	Send(nil)
}
