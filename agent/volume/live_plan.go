// This file decides when a live backup reads each file.

package volume

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/lists"
)

const (
	// settleTime is how long a file must be unchanged to be read while tasks run.
	settleTime = 10 * time.Minute
	// maxDeferredCost limits the work of the pause up to which settled files are left for it too. A
	// file costs its size plus fileCost, which stands for the time to open it.
	maxDeferredCost, fileCost = 256 << 20, 32 << 10
)

// scannedFile is a file or directory as a scan has found it.
type scannedFile struct {
	name      string
	stamp     treecopy.Stamp // never marked as recent, so stamps can be compared with ==
	changed   time.Time
	bytes     int64 // on disk; 0 for all but the first name of a file
	regular   bool
	multiLink bool
}

func (b *LiveBackup) statFile(name string) (scannedFile, error) {
	info, err := fstree.Lstat(b.root, name)
	if err != nil {
		return scannedFile{}, err
	}
	var entry treecopy.Entry
	entry.SetStat(info)
	f := scannedFile{name: name, stamp: b.synced.Stamp(&entry), changed: entry.ChangeTime(), regular: info.Mode().IsRegular()}
	f.stamp.Recent = false // settleTime is stricter
	if f.regular {
		f.bytes, f.multiLink = allocatedBytes(info), entry.Links > 1
	}
	return f, nil
}

// scanTree lists a tree in the order of a backup. It skips files that are removed meanwhile.
func (b *LiveBackup) scanTree(ctx context.Context) (files []scannedFile, err error) {
	counted := map[treecopy.Inode]bool{}
	err = treecopy.Walk(b.root, ".", func(name string, err error) error {
		if err := skipExcluded(b.Exclude, name); err != nil {
			return err
		}
		var f scannedFile
		if err = cmp.Or(err, context.Cause(ctx)); err == nil {
			f, err = b.statFile(name)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." {
			return nil
		}
		if counted[f.stamp.ID] {
			f.bytes = 0
		} else if f.multiLink {
			counted[f.stamp.ID] = true
		}
		files = append(files, f)
		return err
	})
	return files, err
}

// chooseSettled returns the files to read while tasks run, in their original order.
//
// An archive cannot withdraw a file, so the backup fails if a task removes one of them. Up to a total
// cost of budget, the pause therefore also gets the settled files that are most likely to be removed:
// small ones, and those in directories that change, such as a database's write-ahead log.
func chooseSettled(files []scannedFile, now time.Time, budget int64) []scannedFile {
	var settled []scannedFile
	dirAges := map[string]time.Duration{}
	for _, f := range files {
		switch age := now.Sub(f.changed); {
		case f.stamp.IsDir:
			dirAges[f.name] = age
		case f.regular && age >= settleTime:
			settled = append(settled, f)
		}
	}
	order, ranks := make([]int, len(settled)), make([]float64, len(settled))
	for i, f := range settled {
		age := max(time.Second, min(now.Sub(f.changed), dirAges[path.Dir(f.name)]))
		order[i], ranks[i] = i, age.Seconds()*float64(f.bytes+fileCost)
	}
	lists.SortStable(order, func(a, b int) int { return cmp.Compare(ranks[a], ranks[b]) })
	for _, i := range order {
		if cost := settled[i].bytes + fileCost; cost <= budget {
			budget, settled[i].name = budget-cost, ""
		}
	}
	return slices.DeleteFunc(settled, func(f scannedFile) bool { return f.name == "" })
}

func totalBytes(files []scannedFile) (total int64) {
	for _, f := range files {
		total += f.bytes
	}
	return total
}
