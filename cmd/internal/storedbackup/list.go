// Package storedbackup lists, makes and restores the backups that the cluster stores in its destinations.
// `cluster backup` and `cluster volume` share it. It does not depend on a destination's format.
package storedbackup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// Source is a volume whose backups are read.
type Source struct {
	Namespace, Name string
	Volume          *cluster.Volume // nil if it does not exist

	missing error // why FindSource has not found it, which may name the namespace that has it
}

// SourceOf returns the Source for an existing volume.
func SourceOf(v *cluster.Volume) Source {
	return Source{Namespace: v.Namespace, Name: v.Name, Volume: v}
}

// FindSource resolves a volume's name or ID prefix. Any other input counts as the name of a deleted volume.
func FindSource(c *cli.Context, client *api.Client, input string) (Source, error) {
	if input == "" {
		return Source{}, errors.New("find volume: the name is empty")
	}
	id, err := resolve.VolumeID(c, client, input)
	if err == nil {
		return ReadSource(c, client, id)
	}
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return Source{}, err
	}
	return Source{Namespace: c.Namespace(cluster.DefaultNamespace), Name: input, missing: err}, nil
}

// ReadSource returns the Source for a volume's ID.
func ReadSource(c *cli.Context, client *api.Client, id cluster.ID) (Source, error) {
	view, _, err := client.Volume(c.Ctx(), id, api.Query{})
	if err != nil {
		return Source{}, err
	}
	return SourceOf(view.Volume), nil
}

// ListOwn lists the backups of a volume and its predecessors. It fails if it has no readable destination.
func ListOwn(c *cli.Context, client *api.Client, v *cluster.Volume) (*api.StoredBackups, error) {
	stored, err := client.VolumeBackups(c.Ctx(), v.ID)
	if err != nil {
		return nil, err
	}
	return stored, checkListing(c, SourceOf(v), stored)
}

// List lists the backups of all volumes that have had the source's name, newest first. The error has
// CodeNotFound if there is no destination to look in.
func List(c *cli.Context, client *api.Client, s Source) (stored *api.StoredBackups, err error) {
	if stored = new(api.StoredBackups); s.Volume != nil {
		if stored, err = client.VolumeBackups(c.Ctx(), s.Volume.ID); err != nil {
			return nil, err
		}
	}
	deleted, err := client.DeletedBackups(c.Ctx(), s.Namespace, s.Name)
	if err != nil {
		return nil, err
	}
	merge(stored, deleted, s.Volume != nil)
	return stored, checkListing(c, s, stored)
}

// merge adds the backups of deleted volumes. An error becomes a warning if the other list is of use.
func merge(stored *api.StoredBackups, deleted api.StoredBackups, exists bool) {
	stored.Warnings = append(stored.Warnings, deleted.Warnings...)
	switch {
	case len(deleted.Backups) > 0:
		stored.Warnings, stored.ListError = append(stored.Warnings, stored.ListError), ""
	case !exists:
		stored.ListError = deleted.ListError
	default:
		stored.Warnings = append(stored.Warnings, deleted.ListError)
	}
	slices.Sort(stored.Warnings)
	stored.Warnings = slices.DeleteFunc(slices.Compact(stored.Warnings), func(text string) bool { return text == "" })
	stored.Destination = cmp.Or(stored.Destination, deleted.Destination)
	stored.Backups = append(stored.Backups, deleted.Backups...)
	lists.SortStable(stored.Backups, func(a, b api.StoredBackup) int { return b.At.Compare(a.At) })
}

func checkListing(c *cli.Context, s Source, stored *api.StoredBackups) error {
	if stored.ListError != "" {
		return fmt.Errorf("list backups of volume %q: %s", cli.TruncateInput(s.Name), stored.ListError)
	}
	for _, warning := range stored.Warnings {
		c.Out.Warn("some backups may be missing from the list: %s", termfmt.Printable(warning))
	}
	switch {
	case stored.Destination != "":
		return nil
	case s.Volume == nil:
		return cluster.Errorf(cluster.CodeNotFound, "%w\nNo backups of a deleted volume with that name were found either. "+
			"Only an operator finds those of other clusters and of releases up to 0.4.0",
			cmp.Or(s.missing, fmt.Errorf("find volume %q: it is deleted", s.Name)))
	}
	return cluster.Errorf(cluster.CodeNotFound, "list backups of volume %q: it has no backup destination: "+
		"give it a policy with `cluster backup policy set`", s.Name)
}

// Print shows a volume's backups.
func Print(c *cli.Context, stored *api.StoredBackups) error {
	if c.WantsStructured() {
		return c.PrintStructured(stored)
	}
	list := []cli.Pair{{Key: "Destination", Value: stored.Destination}, {Key: "Schedule", Value: stored.Schedule}}
	if !stored.Due.IsZero() {
		list = append(list, cli.Pair{Key: "Next Backup", Value: c.Out.Timestamp(stored.Due.UnixNano())})
	}
	if stored.Format != api.FormatRestic && (len(stored.Backups) == 0 || stored.Backups[0].Format != api.FormatRestic) {
		list = append(list, cli.Pair{Key: "Encrypted To", Value: strings.Join(stored.Recipients, ", ")})
	}
	c.Out.Pairs(list)
	c.Out.Heading("Backups")
	if len(stored.Backups) == 0 {
		c.Out.Line("No backups")
		return nil
	}
	PrintTable(c, stored)
	return nil
}

// PrintTable shows backups, with their locations if those differ.
func PrintTable(c *cli.Context, stored *api.StoredBackups) {
	all := stored.Backups
	locationOf := func(b api.StoredBackup) string { return strings.TrimRight(cmp.Or(b.Location, stored.Destination), "/") }
	rows := [][]string{{"Name", "Created", "Encrypted", "Volume"}}
	for _, b := range all {
		rows = append(rows, []string{b.Name, c.Out.Ago(b.At.UnixNano()), fmt.Sprint(b.Encrypted || b.Format == api.FormatRestic), describeOrigin(b)})
	}
	if slices.ContainsFunc(all, func(b api.StoredBackup) bool { return locationOf(b) != locationOf(all[0]) }) {
		rows[0] = append(rows[0], "Location")
		for i, b := range all {
			rows[i+1] = append(rows[i+1], locationOf(b))
		}
	}
	c.Out.Table(rows)
}

func describeOrigin(b api.StoredBackup) string {
	if b.Origin == api.OriginUnconfirmed && !b.Cluster.IsZero() {
		return "in cluster " + b.Cluster.Short()
	}
	return cmp.Or(string(b.Origin), "current")
}
