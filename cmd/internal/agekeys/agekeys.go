// Package agekeys reads the age keys of encrypted backups from the command line.
package agekeys

import (
	"fmt"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// RecipientFlags returns -recipient and -recipients-file.
func RecipientFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "recipient", Aliases: []string{"r"}, Usage: "encrypt to the age public `KEY` (repeatable)"},
		&cli.StringSliceFlag{Name: "recipients-file", Aliases: []string{"R"}, Usage: "encrypt to the age public keys in `FILE` (repeatable)"},
	}
}

// Recipients returns the keys that RecipientFlags select.
func Recipients(c *cli.Context) (archive.Recipients, error) {
	all := archive.Recipients(c.StringSlice("recipient"))
	for _, name := range c.StringSlice("recipients-file") {
		text, shown, err := cli.ReadFile(c, name)
		if err != nil {
			return nil, fmt.Errorf("read recipients: %w", err)
		}
		more, err := archive.ParseRecipients(text)
		if err != nil {
			return nil, fmt.Errorf("read recipients: %s: %w", shown, err)
		}
		all = append(all, more...)
	}
	if err := all.Check(); err != nil {
		return nil, fmt.Errorf("read recipients: %w", err)
	}
	return all, nil
}
