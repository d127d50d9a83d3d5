// This file adapts to a user namespace, as in an unprivileged LXC guest.

package container

import (
	"fmt"
	"math"
	"os"
	"strings"

	"github.com/moby/sys/userns"
)

// inUserNamespace reports whether this process runs in a user namespace other than the host's.
func inUserNamespace() bool { return userns.RunningInUserNS() }

// PingGroupRange returns the value of net.ipv4.ping_group_range that lets all groups send pings. The
// kernel rejects IDs that the user namespace does not map.
func PingGroupRange() string {
	gidMap, _ := os.ReadFile("/proc/self/gid_map") // missing if the kernel has no user namespaces
	return pingGroupRange(string(gidMap))
}

func pingGroupRange(gidMap string) string {
	last := int64(math.MaxInt32)
	for line := range strings.Lines(gidMap) {
		var first, outside, count int64
		if _, err := fmt.Sscan(line, &first, &outside, &count); err == nil && first == 0 && count > 0 {
			last = min(last, count-1)
		}
	}
	return fmt.Sprint("0 ", last)
}
