// Package wakeup signals goroutines that wait on a channel.
package wakeup

// Send wakes the goroutine that receives from c, and never blocks. With a buffer of one, a signal
// stays pending until it is received, and further signals merge with it. A nil c drops the signal.
func Send(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
