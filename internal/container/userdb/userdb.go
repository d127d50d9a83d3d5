// Package userdb looks up users and groups in the text of an image's /etc/passwd and /etc/group.
//
// It skips lines without a valid ID, such as comments. The parser would read them as root's.
package userdb

import (
	"io"
	"strconv"
	"strings"

	"github.com/moby/sys/user"
)

// Users returns the entries of a passwd file.
func Users(text string) []user.User { return parse(text, 4, user.ParsePasswd) }

// Groups returns the entries of a group file.
func Groups(text string) []user.Group { return parse(text, 3, user.ParseGroup) }

// parse parses each line separately, so that one that is too long does not hide the others.
func parse[T any](text string, minFields int, parseLine func(io.Reader) ([]T, error)) (all []T) {
	for line := range strings.Lines(text) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 4)
		if len(fields) < minFields {
			continue
		}
		if _, ok := parseID(fields[2]); ok {
			entries, _ := parseLine(strings.NewReader(line))
			all = append(all, entries...)
		}
	}
	return all
}

// FindUser returns the first user with a name or UID. A number matches only UIDs.
func FindUser(text, nameOrID string) (user.User, bool) {
	id, numeric := parseID(nameOrID)
	for _, u := range Users(text) {
		if numeric && u.Uid == id || !numeric && u.Name == nameOrID {
			return u, true
		}
	}
	return user.User{}, false
}

// GroupID returns the GID of the first group with that name.
func GroupID(text, name string) (int, bool) {
	for _, g := range Groups(text) {
		if g.Name == name {
			return g.Gid, true
		}
	}
	return 0, false
}

func parseID(text string) (int, bool) {
	id, err := strconv.ParseUint(text, 10, min(32, strconv.IntSize-1))
	return int(id), err == nil
}
