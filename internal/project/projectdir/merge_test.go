package projectdir

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/files/filetree"
)

// tree is a directory that stands for local files, or for a volume.
type tree struct {
	t *testing.T
	filetree.Source
}

func (tr tree) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

// edit applies words: NAME=CONTENT, NAME>TARGET, NAME+x and -NAME. It gives written files the time at.
func (tr tree) edit(words string, at int64) {
	for word := range strings.FieldsSeq(words) {
		name, content, isFile := strings.Cut(word, "=")
		link, target, isLink := strings.Cut(word, ">")
		switch file := filepath.Join(tr.Path, name); {
		case isFile:
			tr.must(os.MkdirAll(filepath.Dir(file), 0o755))
			tr.must(os.WriteFile(file, []byte(content), 0o644))
			tr.must(os.Chtimes(file, time.Time{}, time.Unix(at, 0)))
		case isLink:
			tr.must(os.Symlink(target, filepath.Join(tr.Path, link)))
		case strings.HasSuffix(word, "+x"):
			tr.must(os.Chmod(strings.TrimSuffix(file, "+x"), 0o777))
		default:
			tr.must(os.RemoveAll(filepath.Join(tr.Path, word[1:])))
		}
	}
}

func (tr tree) list() []filetree.File {
	files, err := filetree.List(tr.Source)
	tr.must(err)
	return files
}

func (tr tree) volume() Volume {
	return Volume{tr.list(), func(names []filetree.Name) (files []filetree.File, err error) {
		for _, name := range names {
			f := byName(tr.list())[name]
			f.Digest, err = tr.Digest(f)
			tr.must(err)
			files = append(files, f)
		}
		return files, nil
	}}
}

func newTree(t *testing.T, files string) tree {
	tr := tree{t, filetree.Source{Path: t.TempDir(), Name: "."}}
	tr.edit(files, 1)
	return tr
}

func describeMerge(m Merge) string {
	var parts []string
	for _, part := range [][2]any{{"remove", m.Patch.Remove}, {"copy", m.Patch.Copy}, {"attributes", slices.Sorted(maps.Keys(m.Patch.Attributes))},
		{"discard", m.Discarded}, {"delete", m.Deleted}} {
		if text := fmt.Sprint(part[1]); text != "[]" {
			parts = append(parts, fmt.Sprint(part[0], text))
		}
	}
	return strings.Join(parts, " ")
}

func TestMerge(t *testing.T) {
	const postgres = "pg/PG_VERSION=17 pg/base/1/PG_VERSION=17 pg/base/1/rows=1 pg/pg_hba.conf=1 pg/wal/1=1"
	for name, c := range map[string]struct {
		copied, local, container string
		mapped                   string // what a container writes without changing the time
		otherCheckout            bool
		manifest                 func(*Manifest)
		want                     string
	}{
		"unrelated writes": {copied: "app=1 rows=1", local: "app=2 new/a=1 new/b=1 link>app", container: "rows=2 log=1",
			want: "copy[app link new]"},
		"both write":        {copied: "app=1", local: "app=2", container: "app=3", want: "copy[app] discard[app]"},
		"both create":       {local: "dir/a=1", container: "dir/a=2 dir/b=2", want: "copy[dir/a] discard[dir/a]"},
		"already copied":    {copied: "app=1", local: "app=2", container: "app=2", want: "copy[app]"},
		"file for a tree":   {copied: "a/x=1", local: "-a a=1", container: "a/y=1", want: "remove[a] copy[a] discard[a/y]"},
		"removed directory": {copied: "a/x=1", local: "a/x=2", container: "-a", want: "copy[a]"},
		"chmod":             {copied: "rows=1", local: "rows+x", container: "rows=2", want: "attributes[rows]"},
		"container's chmod": {copied: "app=1 rows=1", local: "app=2", container: "rows+x", want: "copy[app]"},
		"deleted locally": {copied: "a/x=1 b/x=1 b/y=1 c=1 d=1", local: "-a -b -c -d", container: "b/y=2 c=2",
			want: "remove[a b/x d] delete[a b/x d]"},
		"missing in another checkout": {copied: "app=1 photo=1", local: "app=2 -photo", otherCheckout: true, want: "copy[app]"},

		"checkpointed journal": {copied: "db=1 db-wal=1 db-shm=1", local: "db=2 -db-wal -db-shm", otherCheckout: true,
			want: "remove[db-shm db-wal] copy[db]"},
		"container's journal": {copied: "db=1", local: "db=2", container: "db-wal=1", want: "remove[db-wal] copy[db] discard[db]"},
		"local journal":       {copied: "db=1", local: "db-wal=1", container: "db=2", want: "copy[db db-wal] discard[db]"},
		"database directory": {copied: postgres + " other=1", local: "pg/wal/2=1 -pg/wal/1", container: "pg/base/1/rows=2 pg/base/2/rows=1 other=2",
			want: "remove[pg/base/2 pg/wal/1] copy[pg/base/1/rows pg/wal/2] discard[pg]"},
		"database's configuration": {copied: postgres, local: "pg/pg_hba.conf=2", container: "pg/base/1/rows=2", want: "copy[pg/pg_hba.conf]"},
		"deleted database":         {copied: postgres + " db=1 db-wal=1", local: "-pg -db -db-wal"},

		"mapped write in a database": {copied: "db=1 db-wal=1 db-shm=1", local: "db-wal=2", mapped: "db-shm=2", want: "copy[db-shm db-wal] discard[db]"},
		"mapped write without a manifest": {copied: "map=1 same=1", mapped: "map=2",
			manifest: func(m *Manifest) { *m = Manifest{} }, want: "copy[map] discard[map]"},

		"manifest of 0.3.0": {copied: "app=1", local: "same>app new>app", container: "same>app",
			manifest: func(m *Manifest) { m.Attributes = "" }, want: "copy[new]"},
		"no manifest": {copied: "app=1 db=1 same=1", local: "app=2", container: "db=2 db-wal=1 log=1",
			manifest: func(m *Manifest) { *m = Manifest{} }, want: "remove[db-wal] copy[app db] discard[app db]"},
	} {
		t.Run(name, func(t *testing.T) {
			local, volume := newTree(t, c.copied), newTree(t, c.copied)
			manifest, err := NewManifest(local.Source, local.list())
			local.must(err)
			if c.manifest != nil {
				c.manifest(&manifest)
			}
			local.edit(c.local, 2)
			volume.edit(c.container, 3)
			volume.edit(c.mapped, 1)
			changes, err := manifest.Compare(local.Source, local.list())
			local.must(err)
			merge, err := changes.Merge(volume.volume(), !c.otherCheckout)
			if got := describeMerge(merge); err != nil || got != c.want {
				t.Errorf("merge = %s, %v, want %s", cmp.Or(got, "nothing"), err, c.want)
			}
		})
	}
}

func TestRecursiveChownIncludesTheFilesOfContainers(t *testing.T) {
	local, volume := newTree(t, "rows=1"), newTree(t, "rows=2 log=1")
	files := local.list()
	manifest, err := NewManifest(local.Source, files)
	local.must(err)
	before := Owners(files)
	for i := range files {
		files[i].UID++
	}
	changes, err := manifest.Compare(local.Source, files)
	local.must(err)
	merge, err := changes.Merge(volume.volume(), true)
	if got := describeMerge(merge); err != nil || got != "attributes[. log rows]" || merge.Patch.Attributes["log"].UID != files[0].UID || Owners(files) == before {
		t.Errorf("merge = %+v, %v, want only a new owner for all files", merge, err)
	}
}

func TestOnlyChangedFilesAreReported(t *testing.T) {
	local := newTree(t, "app.py=1 db/rows=old same=")
	manifest, err := NewManifest(local.Source, local.list())
	local.must(err)
	local.edit("app.py=2 db/new= fresh/a= fresh/b= same=", 2)
	changes, err := manifest.Compare(local.Source, local.list())
	local.must(err)
	if got, want := describeMerge(changes.MergeUnseen()), "copy[app.py db/new fresh] discard[app.py db/new fresh]"; got != want {
		t.Errorf("merge = %s, want %s", got, want)
	}
	local.edit("db/rows-wal=1", 2)
	changes, err = manifest.Compare(local.Source, local.list())
	local.must(err)
	if got := changes.MergeUnseen().Databases; !slices.Equal(got, []string{"db/rows"}) {
		t.Errorf("changed databases = %q, want db/rows", got)
	}
}

func FuzzManifest(f *testing.F) {
	f.Add("AAAAAAAABBBBBBBBCCCCCCCC", "755:0:0*1 644:1:1*2")
	f.Add("AAAAAAAABBB", "x 1:2:3*-4 *")
	f.Fuzz(func(t *testing.T, files, attributes string) {
		if got := len(Manifest{files, attributes}.entries()); got > len(files)/filetree.DigestLength || got == 0 && len(files) >= filetree.DigestLength {
			t.Errorf("%d entries in %d bytes", got, len(files))
		}
	})
}
