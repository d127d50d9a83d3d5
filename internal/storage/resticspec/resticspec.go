// Package resticspec has what servers and nodes must agree on about restic destinations: their
// locations, and the names and passwords of their repositories. Users derive the same names and
// passwords by hand to restore with restic alone, so they never change.
package resticspec

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// MinVersion is the oldest supported release of restic. It added the exit codes for a missing and a
// locked repository, and the summary in snapshots.
const MinVersion = "0.17"

// InstallAdvice is the remedy for a node without restic.
const InstallAdvice = "install restic " + MinVersion + " or later in the agent's PATH (Debian 13: apt install restic)"

// Attribute is the node attribute with the version of restic. It is missing unless that is supported.
const Attribute = "backup.restic"

// IsSupported reports whether a version, such as "0.18.1", is MinVersion or later.
func IsSupported(version string) bool {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return err == nil && (major > 0 || minor >= 17)
}

// ListTimeout limits listing a volume's backups for a user. What restic has read by then stays in its cache.
const ListTimeout = 45 * time.Second

// BackupSuffix ends the names of snapshots in lists. No file has such a name.
const BackupSuffix = ".restic"

// IndexRepository has a snapshot that names each other repository of a destination, because SFTP and REST
// servers cannot list them. It has no user data. A destination and its password are tested with it.
const IndexRepository = "cluster-index"

// Repository returns the name of a volume's repository in a destination. The name of a namespace has no
// underscore, so two namespaces never share a repository.
func Repository(namespace, volume string, id cluster.ID) string {
	return namespace + "_" + volume + "-" + id.Short()
}

// Repositories returns those that a node needs for a volume: the index, and those of the volume's
// predecessors and of itself.
func Repositories(v *cluster.Volume) []string {
	names := []string{IndexRepository}
	if v.ID.IsZero() { // a search by name
		return names
	}
	for _, p := range v.History().Predecessors {
		names = append(names, Repository(v.Namespace, v.Name, p.ID))
	}
	return append(names, Repository(v.Namespace, v.Name, v.ID))
}

// Password derives a repository's password from that of its destination.
func Password(repository, ofDestination string) string {
	sum := sha256.Sum256([]byte(repository + "/" + ofDestination))
	return hex.EncodeToString(sum[:])
}

// IsSFTP reports whether a location is on an SFTP server.
func IsSFTP(location string) bool { return strings.HasPrefix(location, "sftp:") }

// IsREST reports whether a location is on restic's REST server.
func IsREST(location string) bool { return strings.HasPrefix(location, "rest:") }

// CheckLocation checks an SFTP or REST location. The error does not quote it, because it may have a
// password.
func CheckLocation(location string) error {
	if address, ok := strings.CutPrefix(location, "rest:"); ok {
		u, err := url.Parse(address)
		switch {
		case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(address, "?#"):
			return errors.New("the location must be rest:https://HOST:PORT/PATH")
		case u.User != nil:
			return errors.New("the location contains credentials: put them into RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD instead")
		}
		return nil
	}
	login, dir, _ := strings.Cut(strings.TrimPrefix(location, "sftp:"), ":")
	if strings.HasPrefix(location, "sftp://") {
		u, err := url.Parse(location)
		if err != nil || strings.ContainsAny(location, "?#") {
			return errSFTPLocation
		}
		if _, hasPassword := u.User.Password(); hasPassword {
			return errors.New("the location contains a password, but SFTP needs a key: use -ssh-key")
		}
		login, dir = u.User.Username()+"@"+u.Hostname(), u.Path
	}
	host := login[strings.LastIndexByte(login, '@')+1:]
	switch {
	case !cluster.IsName(host, "-_.:"), host[0] == '-': // ssh would take it for an option
		return errSFTPLocation
	case strings.Count(login, "@") > 2, strings.Trim(dir, "/") == "", dir[0] == '~':
		return errSFTPLocation
	case strings.Contains(dir, "@") && !strings.Contains(login, "@"): // USER:PASSWORD@HOST
		return errSFTPLocation
	}
	return nil
}

var errSFTPLocation = errors.New("the location must be sftp:USER@HOST:/PATH, or sftp://USER@HOST:PORT//PATH")
