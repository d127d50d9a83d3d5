// This file implements the COPY, ADD and WORKDIR steps.

package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/internal/container/userdb"
)

func (b *build) prepareMkdir(ctx context.Context, step *dockerfile.Mkdir) operation {
	return operation{key: cacheKey("mkdir", step), apply: func(root *overlay) error {
		w, err := b.newFileWriter(ctx, root, step.Owner, "")
		if err != nil {
			return err
		}
		return inChroot(root.dir, func() error {
			_, err := w.makeDirs(step.Path)
			return err
		})
	}}
}

// prepareCopy lists the step's sources, except those in a stage or image, whose snapshot stands for
// them until their content is needed.
func (b *build) prepareCopy(ctx context.Context, step *dockerfile.Copy) (op operation, err error) {
	sets := make([]fileSet, len(step.Inputs))
	query := func(input dockerfile.Input) buildcontext.Query {
		return buildcontext.Query{Path: input.Path, Exclude: step.Exclude, Parents: step.Parents}
	}
	key := func() string {
		keys := make([]string, len(sets))
		for i, s := range sets {
			keys[i] = s.key()
		}
		return cacheKey("copy", step, keys)
	}
	isPath := func(input dockerfile.Input) bool { return input.Name == "" }
	for i, input := range step.Inputs {
		switch {
		case input.URL != "":
			sets[i], err = b.download(ctx, input)
		case isPath(input) && step.From.Context != "":
			sets[i], err = b.selectInContext(ctx, step.From.Context, query(input))
		}
		if err != nil {
			return op, err
		}
	}
	if op.key = key(); step.From.Context == "" {
		source := b.snapshotOf(step.From)
		op.key = cacheKey(op.key, source.key)
		op.contentKey = func() (string, error) {
			from, err := b.work.mount(source.layers)
			for i, input := range step.Inputs {
				if err == nil && isPath(input) {
					sets[i], err = selectInOverlay(ctx, from, query(input))
				}
			}
			return key(), err
		}
	}
	copied := map[string]string{}
	op.apply = func(root *overlay) (err error) {
		for i, input := range step.Inputs {
			switch {
			case input.URL == "" && !isPath(input):
				sets[i], err = b.inlineFile(input, time.Now())
			case isPath(input) && step.From.Context != "":
				err = b.fetch(ctx, sets[i])
			}
			if err != nil {
				return err
			}
		}
		return b.applyCopy(ctx, root, step, sets, copied)
	}
	if step.From.Context != "" {
		op.stored = func(layerID string) error { return b.cache.moveFilesToLayer(layerID, copied) }
	}
	op.warning = func() string {
		for _, set := range sets {
			if len(set.files) > 1 || len(set.files) == 1 && !step.Parents { // --parents always lists the root
				return ""
			}
		}
		return "no file matches the sources, so nothing is copied: check the paths and .dockerignore"
	}
	return op, nil
}

// applyCopy copies the files. It sets copied to the digests of the large ones, by their paths in the image.
func (b *build) applyCopy(ctx context.Context, root *overlay, step *dockerfile.Copy, sets []fileSet, copied map[string]string) error {
	w, err := b.newFileWriter(ctx, root, step.Owner, step.Mode)
	if err != nil {
		return err
	}
	clear(copied)
	w.copied = copied
	return inChroot(root.dir, func() error {
		for i, set := range sets {
			for _, match := range set.matches() {
				unpacked := false
				if step.Inputs[i].Unpack && match.files[0].Mode.IsRegular() {
					unpacked, err = w.unpack(match, step.Dest)
				}
				if unpacked {
					clear(copied) // the archive may have replaced any of them
				}
				if err == nil && !unpacked {
					err = w.copy(match, step.Dest)
				}
				if err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// matches splits the set into the files of each match.
func (s fileSet) matches() (all []fileSet) {
	start := 0
	for i := 1; i <= len(s.files); i++ {
		if i == len(s.files) || s.files[i].Path == "." {
			all, start = append(all, fileSet{s.files[start:i], s.open}), i
		}
	}
	return all
}

// newFileWriter returns a writer for the values of --chown and --chmod.
func (b *build) newFileWriter(ctx context.Context, root *overlay, chown, chmod string) (*fileWriter, error) {
	mode, err := dockerfile.ParseMode(chmod)
	w := &fileWriter{ctx: ctx, tree: root.tree, mode: mode}
	if err != nil || chown == "" {
		return w, err
	}
	passwd, passwdErr := readDatabase(root.tree, "/etc/passwd")
	group, groupErr := readDatabase(root.tree, "/etc/group")
	found, unknown := resolveOwner(chown, passwd, group)
	if w.owner = &found; unknown != "" {
		b.warn(fmt.Sprintf("%s does not exist in the image, so ID 0 is used, as in Docker: create it in an earlier step", unknown))
	}
	return w, cmp.Or(passwdErr, groupErr)
}

// readDatabase returns the start of a file such as /etc/passwd, or "" if it is not a regular file.
func readDatabase(tree *buildcontext.Tree, name string) (string, error) {
	file, err := tree.OpenPath(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, 4<<20))
	return string(text), err
}

// owner is the owner of a file.
type owner struct{ uid, gid int }

// resolveOwner resolves user[:group]. Without a group, a name gets its primary group, and a UID the
// same number. unknown describes a name that was not found.
func resolveOwner(text, passwd, groups string) (o owner, unknown string) {
	user, group, _ := strings.Cut(text, ":")
	if id, err := strconv.ParseUint(user, 10, 31); err == nil {
		o = owner{int(id), int(id)}
	} else if u, found := userdb.FindUser(passwd, user); found && user != "" {
		o = owner{u.Uid, u.Gid}
	} else if user != "" && user != "root" {
		unknown = fmt.Sprintf("user %.100q", user)
	}
	if id, err := strconv.ParseUint(group, 10, 31); err == nil {
		o.gid = int(id)
	} else if gid, found := userdb.GroupID(groups, group); found && group != "" {
		o.gid = gid
	} else if group == "root" {
		o.gid = 0
	} else if group != "" {
		unknown = cmp.Or(unknown, fmt.Sprintf("group %.100q", group))
	}
	return o, unknown
}
