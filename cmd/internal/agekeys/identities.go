// This file reads the private keys that open encrypted backups.

package agekeys

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// IdentityFlag returns -identity.
func IdentityFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "identity", Aliases: []string{"i"}, Usage: "decrypt with the age identity in `FILE`, or - for standard input (repeatable)"}
}

// Identities returns the keys that IdentityFlag selects. backup is the argument that they are for.
func Identities(c *cli.Context, backup string) (ids archive.Identities, err error) {
	if backup == "-" && slices.Contains(c.StringSlice("identity"), "-") {
		return ids, errors.New("read identity: the backup and the identity cannot both come from standard input: put one of them in a file")
	}
	for _, name := range c.StringSlice("identity") {
		if strings.Contains(name, "AGE-SECRET-KEY-") {
			return ids, errors.New("read identity: -identity takes a file, not the key itself: put the key in a file, or pass it on standard input with -identity -")
		}
		text, shown, err := cli.ReadFile(c, name)
		if err != nil {
			return ids, fmt.Errorf("read identity: %w", err)
		}
		var ask func() (string, error)
		if _, terminal := c.App.Terminal(); terminal && backup != "-" && name != "-" {
			ask = func() (string, error) { return c.PromptPassphrase("Passphrase of " + shown + " (input is hidden): ") }
		}
		if err := ids.Add(text, ask); err != nil {
			return ids, fmt.Errorf("read identity: %s: %w", shown, err)
		}
	}
	return ids, nil
}

// PromptIdentity asks for the key of an encrypted backup, if there is a terminal and no -identity.
func PromptIdentity(c *cli.Context, ids *archive.Identities) (asked bool, err error) {
	if c.IsSet("identity") || !c.StdinIsTerminal() {
		return false, nil
	}
	answer, err := c.PromptSecret("The backup is encrypted. Enter its age identity (AGE-SECRET-KEY-1…) or key file (input is hidden): ")
	if err != nil {
		return true, fmt.Errorf("read identity: %w", err)
	}
	text, err := os.ReadFile(strings.TrimSpace(answer))
	if err != nil { // the error would quote a key
		text = []byte(answer)
	}
	if err := ids.Add(text, func() (string, error) { return c.PromptPassphrase("Its passphrase (input is hidden): ") }); err != nil {
		return true, fmt.Errorf("read identity: %w", err)
	}
	return true, nil
}

// WithIdentityHint adds the remedy to an error that a missing or wrong identity causes.
func WithIdentityHint(err error) error {
	if cluster.ReasonOf(err) == cluster.ErrorIdentityRequired {
		return fmt.Errorf("%w: pass its file with -identity FILE", err)
	}
	return err
}
