// This file stores the credentials of shares, encrypted.

package shares

import (
	"encoding/json"
	"fmt"
	"strings"
	"unicode"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// The limits of Linux's SMB client, in bytes.
const maxUsername, maxPassword = 256, 255

func classPurpose(name string) string    { return "storage class: " + name }
func volumePurpose(id cluster.ID) string { return "shared volume: " + id.String() }

// CheckCredentials returns an error if the share cannot be mounted with them. It never quotes them.
func CheckCredentials(share *cluster.Share, c api.ShareCredentials) error {
	problem := ""
	switch {
	case c == api.ShareCredentials{}:
		return nil
	case share.Type != cluster.ShareSMB:
		problem = "only SMB shares have a user and password: remove them"
	case c.Username == "":
		problem = "the password needs a user name"
	case len(c.Username) > maxUsername || len(c.Password) > maxPassword:
		problem = fmt.Sprintf("the user name and password must have at most %d bytes", maxPassword)
	case strings.Contains(c.Username, ",") || strings.ContainsFunc(c.Username+c.Password, unicode.IsControl):
		problem = "the user name and password must not contain control characters, nor the user name a comma"
	default:
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%s", problem)
}

// seal returns nil for empty credentials.
func seal(sealer backups.Sealer, purpose string, c api.ShareCredentials) ([]byte, error) {
	if c == (api.ShareCredentials{}) {
		return nil, nil
	}
	text, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	return sealer.SealSecret(purpose, text)
}

func open(sealer backups.Sealer, purpose string, sealed []byte) (c api.ShareCredentials, err error) {
	if sealed == nil {
		return c, nil
	}
	text, err := sealer.OpenSecret(purpose, sealed)
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return c, fmt.Errorf("decrypt the credentials of %s: %w", purpose, err)
	}
	return c, nil
}

// Credentials returns those of the class or, if class is "", of the registered share of that volume.
func Credentials(sn *state.Snapshot, sealer backups.Sealer, class string, volume cluster.ID) (api.ShareCredentials, error) {
	if class == "" {
		return open(sealer, volumePurpose(volume), sn.Meta(metakey.ShareCredentialsPrefix+volume.String()))
	}
	c, err := FindClass(sn, class)
	if err != nil {
		return api.ShareCredentials{}, err
	}
	return open(sealer, classPurpose(class), c.Sealed)
}

// PutCredentials returns the swap that stores the credentials of a registered share.
func PutCredentials(sn *state.Snapshot, sealer backups.Sealer, volume cluster.ID, c api.ShareCredentials) (state.MetaSwap, error) {
	sealed, err := seal(sealer, volumePurpose(volume), c)
	return swap(sn, metakey.ShareCredentialsPrefix+volume.String(), sealed), err
}

// UnusedCredentials returns the swaps that delete the credentials of shares that are no longer registered.
func UnusedCredentials(sn *state.Snapshot) (swaps []state.MetaSwap) {
	for key := range sn.Metas(metakey.ShareCredentialsPrefix) {
		id, _ := cluster.ParseID(strings.TrimPrefix(key, metakey.ShareCredentialsPrefix))
		if v := sn.Volume(id); v == nil || v.StorageClass() != "" {
			swaps = append(swaps, swap(sn, key, nil))
		}
	}
	return swaps
}
