// Command clockprobe responds to each line of its input with the wall clock and its own age by the
// monotonic clock, in seconds.
package main

import (
	"bufio"
	"fmt"
	"os"
	"time"
)

func main() {
	started := time.Now()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		now := time.Now()
		fmt.Println(now.Unix(), int64(now.Sub(started).Seconds()))
	}
}
