package gossiptest

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Bubble runs synctest.Test with GOMAXPROCS set to 1. With more, the race detector of Go 1.26
// crashes (SIGSEGV in timer.maybeRunChan) when two goroutines of a bubble concurrently read tickers
// that fired with no waiter: both use the bubble's single timer context without a lock.
// memberlist's goroutines do that constantly.
func Bubble(t *testing.T, test func(t *testing.T)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, test)
}
