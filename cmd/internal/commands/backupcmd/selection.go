// This file resolves the arguments that select volumes, a backup of each, and a path in it.

package backupcmd

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

// selection is one volume, or the volumes of a project.
type selection struct {
	project string // "" for a volume
	sources []storedbackup.Source
	known   []api.BackupVolume // all of the namespace
}

// selectVolumes resolves the first argument. A volume's name takes precedence over a project's, and both
// over an ID prefix.
func selectVolumes(c *cli.Context, client *api.Client) (s selection, err error) {
	input, namespace := c.Args().First(), c.Namespace(cluster.DefaultNamespace)
	if s.known, err = client.BackupVolumes(c.Ctx(), namespace); err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return s, err // after a denial, an ID may still select a volume in another namespace
	}
	members := projectVolumes(s.known, input)
	if len(members) == 0 {
		source, err := storedbackup.FindSource(c, client, input)
		s.sources = append(s.sources, source)
		return s, err
	}
	s.project = input
	for _, v := range members {
		source := storedbackup.Source{Namespace: namespace, Name: v.Name}
		if v.Deleted.IsZero() {
			if source, err = storedbackup.ReadSource(c, client, v.ID); err != nil {
				return s, err
			}
		}
		s.sources = append(s.sources, source)
	}
	return s, nil
}

// projectVolumes returns a project's volumes, and its deleted ones whose names are unused. It returns none
// if a volume has the project's name.
func projectVolumes(known []api.BackupVolume, project string) (members []api.BackupVolume) {
	names := map[string]bool{}
	for _, v := range known {
		if slices.Contains(v.Projects, project) && (v.Deleted.IsZero() || !names[v.Name]) {
			members = append(members, v)
		}
		names[v.Name] = true
	}
	if names[project] {
		return nil
	}
	return members
}

// single returns the only volume, for an operation that a project does not support.
func (s selection) single(operation string) (storedbackup.Source, error) {
	if s.project == "" {
		return s.sources[0], nil
	}
	var names []string
	for _, source := range s.sources {
		names = append(names, source.Name)
	}
	return storedbackup.Source{}, fmt.Errorf("%s: %q is a project: specify one of its volumes: %s", operation, s.project, strings.Join(names, ", "))
}

func atFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "use the newest backup up to `TIME`, such as '2 days ago', 36h or '2026-03-01 12:00'"}
}

// readChoice reads -at and the second argument.
func readChoice(c *cli.Context) (ch storedbackup.Choice, err error) {
	if ch.Name = c.Args().Get(1); !c.IsSet("at") {
		return ch, nil
	}
	if ch.Name != "" {
		return ch, errors.New("choose backup: specify either its name or -at")
	}
	if ch.At, err = parseAt(c.String("at"), c.App.Now()); err != nil {
		return ch, fmt.Errorf("read flag -at %q: expected a time such as '2 days ago', 36h or '2026-03-01 12:00'", cli.TruncateInput(c.String("at")))
	}
	return ch, nil
}

var spelledDuration = regexp.MustCompile(`^(\d+) *(second|minute|hour|day|week)s?$`)

// parseAt also accepts the times of `logs -since`. A date alone means the end of that day.
func parseAt(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSuffix(strings.TrimSpace(text), " ago")
	if day, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return day.AddDate(0, 0, 1).Add(-time.Second), nil
	}
	if found := spelledDuration.FindStringSubmatch(text); found != nil {
		text = found[1] + found[2][:1]
	}
	ns, err := tasklog.ParseTime(text, now)
	return time.Unix(0, ns).In(now.Location()), err
}

func pathFlag(usage string) cli.Flag { return &cli.StringFlag{Name: "path", Usage: usage} }

// readPath returns -path relative to the top of the volume, which is ".".
func readPath(c *cli.Context) (filetree.Name, error) {
	name := path.Clean(strings.TrimLeft(c.String("path"), "/"))
	if strings.HasPrefix(name+"/", "../") || c.IsSet("path") && c.String("path") == "" {
		return "", fmt.Errorf("read flag -path %q: expected a path inside the volume", cli.TruncateInput(c.String("path")))
	}
	return filetree.Name(name), nil
}

// chooseBackup lists the source's backups and chooses one.
func chooseBackup(c *cli.Context, client *api.Client, s storedbackup.Source, ch storedbackup.Choice) (api.StoredBackup, error) {
	stored, err := storedbackup.List(c, client, s)
	if err != nil {
		return api.StoredBackup{}, err
	}
	var earlier earlierVolumes
	defer earlier.warn(c)
	return chooseFrom(c, s, stored.Backups, ch, &earlier)
}

func chooseFrom(c *cli.Context, s storedbackup.Source, all []api.StoredBackup, ch storedbackup.Choice, earlier *earlierVolumes) (api.StoredBackup, error) {
	b, err := ch.Choose(s, all, c.App.Now())
	if err != nil {
		return b, fmt.Errorf("choose a backup of volume %q: %w", s.Name, err)
	}
	if b.Origin == "" && ch.Name == "" && ch.At.IsZero() {
		earlier.add(s.Name, all)
	}
	return b, nil
}

// earlierVolumes has the names whose newest backup is used, although a deleted volume has backups too. A new
// volume's first backup is usually empty.
type earlierVolumes struct {
	names  []string
	newest time.Time // of the deleted volumes' backups, so that it selects the last one of each
}

func (e *earlierVolumes) add(name string, newestFirst []api.StoredBackup) {
	i := slices.IndexFunc(newestFirst, func(b api.StoredBackup) bool { return b.Origin != "" })
	if i < 0 {
		return
	}
	if e.names = append(e.names, name); newestFirst[i].At.After(e.newest) {
		e.newest = newestFirst[i].At
	}
}

func (e *earlierVolumes) warn(c *cli.Context) {
	if len(e.names) > 0 {
		c.Out.Warn("using the newest backup of the current %s: for the data from before the deletion, add -at %s",
			strings.Join(e.names, " and "), e.newest.UTC().Format(time.RFC3339))
	}
}

// readIdentity returns the private keys of -identity. If there are none and they are needed, it prompts.
func readIdentity(c *cli.Context, needed bool) (string, error) {
	ids, err := agekeys.Identities(c, "")
	if err == nil && needed {
		_, err = agekeys.PromptIdentity(c, &ids)
	}
	return ids.Export(), err
}

// selectFiles resolves the arguments of a command that reads one path of one backup.
func selectFiles(c *cli.Context, client *api.Client, operation string) (s storedbackup.Source, b api.StoredBackup, req api.BackupReadRequest, err error) {
	choice, err := readChoice(c)
	if err != nil {
		return s, b, req, err
	}
	if req.Path, err = readPath(c); err != nil {
		return s, b, req, err
	}
	selected, err := selectVolumes(c, client)
	if err == nil {
		s, err = selected.single(operation)
	}
	if err == nil {
		b, err = chooseBackup(c, client, s, choice)
	}
	if req.Backup = b.Name; err == nil {
		req.Identity, err = readIdentity(c, b.Encrypted)
	}
	return s, b, req, err
}
