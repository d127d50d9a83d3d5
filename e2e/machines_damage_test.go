package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

var (
	// varyingName matches a path element that differs between files of one kind.
	varyingName = regexp.MustCompile(`[^/]*([0-9a-f]{8}|[A-Z2-7]{26})[^/.]*`)
	// taskFiles matches the content of an image, a container or an allocation, which is one kind each.
	taskFiles = regexp.MustCompile(`(/files|containers/tasks|^alloc)/.*`)
	// notState matches the data of volumes, and what earlier repairs have set aside.
	notState = regexp.MustCompile(`^volumes/[^/]+/data/|damaged|/replaced/|\.bad$`)
)

// filesByKind returns the regular files of a data directory, by their path without IDs. It unmounts
// network namespaces, which outlive a simulated power loss.
func filesByKind(dir string) (map[string][]string, error) {
	kinds := map[string][]string{}
	return kinds, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && !notState.MatchString(name) {
			_ = unix.Unmount(filepath.Join(dir, name), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // most are not mounted
			kind := varyingName.ReplaceAllString(taskFiles.ReplaceAllString(name, "$1"), "*")
			kinds[kind] = append(kinds[kind], filepath.Join(dir, name))
		}
		return err
	})
}

// damageRounds returns the kinds to damage before each start: one of each top-level directory, which
// belong to different components. With CLUSTER_DAMAGE_SINGLY, each kind has its own round.
func damageRounds(kinds []string) (rounds [][]string) {
	next := map[string]int{}
	for _, kind := range kinds {
		component, _, nested := strings.Cut(kind, "/")
		if !nested || os.Getenv("CLUSTER_DAMAGE_SINGLY") != "" {
			component = ""
		}
		if next[component] == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[next[component]] = append(rounds[next[component]], kind)
		next[component]++
	}
	return rounds
}

func damageFile(path, how string) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case how == "empty":
		return os.Truncate(path, 0)
	case how == "truncate":
		return os.Truncate(path, min(info.Size()/2, 20000)) // the end of a Raft log is unused
	case how == "delete":
		return os.Remove(path)
	}
	return fmt.Errorf("unknown damage %q", how)
}

func (e *multiHostEnv) damage(args []string) error {
	n, how := e.node(args[0]), args[1]
	if err := n.PowerOff(); err != nil {
		return err
	}
	files, err := filesByKind(n.Data())
	if err != nil || len(files) == 0 {
		return fmt.Errorf("found %d kinds of files in %s: %v", len(files), n.Data(), err)
	}
	for i, kinds := range damageRounds(slices.Sorted(maps.Keys(files))) {
		if i > 0 {
			if err = n.PowerOff(); err == nil {
				files, err = filesByKind(n.Data())
			}
		}
		e.ts.Logf("%s %q", how, kinds)
		for _, kind := range kinds {
			for _, path := range files[kind] {
				err = errors.Join(err, damageFile(path, how))
			}
		}
		if err = errors.Join(err, n.Start("", "-bootstrap")); err == nil {
			err = e.eventually(args[2:])
		}
		if err != nil {
			return fmt.Errorf("%s %q: %w", how, kinds, err)
		}
	}
	return nil
}
