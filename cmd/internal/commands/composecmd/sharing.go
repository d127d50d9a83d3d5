// This file describes shared volumes in plans.

package composecmd

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/internal/project"
)

// describeSharing returns the plan's line for registering a share, or for changing a shared volume.
func describeSharing(name string, c *project.SharingChange) string {
	if c.New {
		return fmt.Sprintf("Register %s as volume %s%s", c.To.Share, name, formatSharing(c.To))
	}
	var changes []string
	add := func(changed bool, text string) {
		if changed {
			changes = append(changes, text)
		}
	}
	if c.Relocates() {
		changes = append(changes, fmt.Sprintf("share %s, without the data of %s", c.To.Share, c.From.Share))
	}
	add(!c.Relocates() && !c.To.Share.Equal(c.From.Share), "mount options, from its next mount on")
	add(c.Credentials, "credentials")
	add(c.To.Access != c.From.Access, "access "+c.To.Access)
	add(c.To.Failover != c.From.Failover, "failover "+string(c.To.Failover))
	return fmt.Sprintf("Update volume %s: %s", name, strings.Join(changes, "; "))
}

// formatSharing returns the settings that are not the default, each after a comma.
func formatSharing(s project.Sharing) (text string) {
	if s.Access != "" {
		text += ", " + s.Access
	}
	if s.Failover != "" {
		text += ", failover " + string(s.Failover)
	}
	return text
}
