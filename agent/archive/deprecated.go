package archive

import "context"

// Row is the former name of [Archive.List].
//
// Deprecated: Use [Archive.List].
func (a *Archive) Row(ctx context.Context, keep func(Backup) bool) (backups []Backup, err error) {
	return a.List(ctx, keep)
}

// In is the former name of [Archive.Location].
//
// Deprecated: Use [Archive.Location].
func (a *Archive) In(name string) string {
	return a.Location(name)
}
