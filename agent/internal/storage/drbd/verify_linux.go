// This file compares the replicas with DRBD's online verification.

package drbd

import (
	"context"
	"fmt"
	"os"
)

// Verification is a comparison that has started.
type Verification struct {
	Tag     int64 // any value of the caller
	ReadKiB int64 // Status.ReadKiB at its start
}

// Covers reports whether the replica was read completely since the start. DRBD does not record whether
// a comparison was interrupted, and a secondary reads for no other reason.
func (v Verification) Covers(s Status) bool {
	const wrap = 1 << 31 // DRBD counts sectors in 32 bits
	return (s.ReadKiB-v.ReadKiB+wrap)%wrap >= s.SizeBytes>>10%wrap
}

// StartVerify starts a comparison of the replicas, which repairs nothing. Call it only on a secondary.
// On a primary the command waits for pending writes, and if the peer is lost meanwhile, it blocks the
// commands that would resume them.
func (r Resource) StartVerify(ctx context.Context, v Verification) error {
	if err := r.setup(ctx, "verify", r.minor(), "--start=0"); err != nil {
		return err
	}
	return os.WriteFile(r.file("verify"), fmt.Append(nil, v.Tag, v.ReadKiB), 0o600)
}

// Verification returns the argument of StartVerify, until EndVerify.
func (r Resource) Verification() (v Verification, ok bool) {
	_, err := fmt.Sscan(readText(r.file("verify")), &v.Tag, &v.ReadKiB)
	return v, err == nil
}

// EndVerify forgets the last comparison.
func (r Resource) EndVerify() error { return os.RemoveAll(r.file("verify")) }
