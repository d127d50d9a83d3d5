// This file reports the state format that the binary supports.

package agent

import "github.com/cluster/cluster/server/state"

// StateFormat returns the newest format of the cluster state that a server of this version reads.
func StateFormat() int { return state.NewestFormat() }
