// This file lets a StubMirror of NFS stop comparing the content of unchanged files.
//
// After a flush, a client's next write to a file changes its ctime by the next flush, even through mmap,
// unless the server's clock is still at the same tick. That clock cannot be compared with this host's.
// But its tick is over once enough time has passed since the ctime was seen. If the content matches
// after that and a flush, the metadata shows all later changes.

package treecopy

import (
	"context"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/timeutil"
)

// serverTick is an upper bound for the resolution of a server's timestamps. It may export FAT.
const serverTick = 2 * ctimeGranularity

// awaitServerTick waits until no change can get the ctime of a stamp that needs a digest.
func (m *Mirror) awaitServerTick(ctx context.Context) error {
	for _, stamp := range m.stamps {
		if stamp.NeedsDigest {
			timeutil.Sleep(ctx, serverTick)
			break
		}
	}
	return context.Cause(ctx)
}

// settle reports whether a file whose cached metadata is unchanged need not be copied again. Its stamp
// then needs no digest any more. The pass must have begun with awaitServerTick and then a flush.
func (p *mirrorPass) settle(ctx context.Context, name string) bool {
	stamp := p.stamps[name]
	if !stamp.NeedsDigest { // the next pass must see the writes of other hosts, without opening the file
		return fstree.RefreshAttributes(filepath.Join(p.from, name)) == nil
	}
	if stamp.ID.device != p.synced.device { // it was not flushed
		return true
	}
	e, digest, err := readDigest(ctx, p.source, name, true)
	if err != nil || e.version != stamp.version || digest != stamp.Digest {
		return false
	}
	stamp.NeedsDigest = false
	p.stamps[name] = stamp
	return true
}
