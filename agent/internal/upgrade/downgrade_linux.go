// This file refuses a binary that cannot read the server's state.

package upgrade

import (
	"fmt"
	"regexp"
)

// untypedRelease matches the versions of releases up to 0.3.0. The first two report only their commit.
var untypedRelease = regexp.MustCompile(`^(0\.[1-3]\.|8048afd|42872b1)`)

// checkDowngrade fails if that version cannot read the state. The watcher cannot detect this: such a
// follower is healthy until it learns that an entry that it cannot decode is committed.
func (u *Upgrader) checkDowngrade(to string) error {
	ownNumbering := untypedRelease.MatchString(u.version) // a custom binary
	if ownNumbering || !untypedRelease.MatchString(to) || u.usesTypedState == nil || !u.usesTypedState() {
		return nil
	}
	return fmt.Errorf("version %s cannot read this cluster's state, so the server keeps version %s: "+
		"use a release after 0.3.0", to, u.version)
}
