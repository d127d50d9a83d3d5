package volume

import (
	"context"
	"io"

	"github.com/cluster/cluster/cluster"
)

// Fill is the former name of [Manager.Restore].
//
// Deprecated: Use [Manager.Restore].
func (m *Manager) Fill(ctx context.Context, id cluster.ID, from io.Reader, replace bool) (Sum, error) {
	return m.Restore(ctx, id, from, replace)
}

// Make is the former name of [Manager.Create].
//
// Deprecated: Use [Manager.Create].
func (m *Manager) Make(v cluster.Volume) (cluster.Volume, error) {
	return m.Create(v)
}

// Has is the former name of [Manager.SyncedCopyID].
//
// Deprecated: Use [Manager.SyncedCopyID].
func (m *Manager) Has(id cluster.ID) string {
	return m.SyncedCopyID(id)
}

// Arrived is the former name of [Manager.CompleteMoveIn].
//
// Deprecated: Use [Manager.CompleteMoveIn].
func (m *Manager) Arrived(id cluster.ID) error {
	return m.CompleteMoveIn(id)
}

// GiveUp is the former name of [Manager.AbortMoveIn].
//
// Deprecated: Use [Manager.AbortMoveIn].
func (m *Manager) GiveUp(id cluster.ID) error {
	return m.AbortMoveIn(id)
}

// Give is the former name of [Manager.BeginMoveOut].
//
// Deprecated: Use [Manager.BeginMoveOut].
func (m *Manager) Give(id cluster.ID) error {
	return m.BeginMoveOut(id)
}

// TakeBack is the former name of [Manager.AbortMoveOut].
//
// Deprecated: Use [Manager.AbortMoveOut].
func (m *Manager) TakeBack(id cluster.ID) error {
	return m.AbortMoveOut(id)
}

// LetGo is the former name of [Manager.CompleteMoveOut].
//
// Deprecated: Use [Manager.CompleteMoveOut].
func (m *Manager) LetGo(id cluster.ID) error {
	return m.CompleteMoveOut(id)
}

// Travelling is the former name of [Manager.Migrating].
//
// Deprecated: Use [Manager.Migrating].
func (m *Manager) Travelling() (incoming, outgoing []cluster.Volume) {
	return m.Migrating()
}

// Keeper is the former name of [Manager].
//
// Deprecated: Use [Manager].
type Keeper = Manager

// Folder is the former name of [Copy.Dir].
//
// Deprecated: Use [Copy.Dir].
func (c *Copy) Folder() string {
	return c.Dir()
}

// Carry is the former name of [CopyTree].
//
// Deprecated: Use [CopyTree].
func Carry(ctx context.Context, from, to string) (skipped []string, err error) {
	return CopyTree(ctx, from, to)
}

// Settle is the former name of [SyncFilesystem].
//
// Deprecated: Use [SyncFilesystem].
func Settle(dir string) error {
	return SyncFilesystem(dir)
}

// Source is the former name of [SyncSender].
//
// Deprecated: Use [SyncSender].
type Source = SyncSender

// Follow is the former name of [ApplySync].
//
// Deprecated: Use [ApplySync].
func Follow(ctx context.Context, from io.Reader, dir, baseID string) (copied string, sum Sum, err error) {
	return ApplySync(ctx, from, dir, baseID)
}
