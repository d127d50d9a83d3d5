// This file opens a snapshot in a file or a backup destination.

package operatorcmd

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

const destinationHelp = "\n\nGiven the directory or bucket of a backup destination, its newest snapshot is used. S3 is\n" +
	"configured with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL."

// readBackup opens the snapshot and verifies its checksums. The caller closes it.
func readBackup(c *cli.Context, input string) (*backup.Source, *backup.Archive, error) {
	file, err := openSnapshot(c, input)
	if err != nil {
		return nil, nil, err
	}
	parsed, err := backup.ReadSection(file.Reader())
	if err != nil {
		file.Close()
		return nil, nil, err
	}
	return file, parsed, nil
}

func openSnapshot(c *cli.Context, input string) (*backup.Source, error) {
	location, name := input, ""
	if !strings.HasPrefix(input, "s3://") {
		if info, err := os.Stat(input); err != nil || !info.IsDir() {
			return backup.OpenSource(input, api.MaxBackup)
		}
	} else if strings.HasSuffix(input, ".snap") {
		location, name = archive.Split(input)
	}
	from, err := archive.Open(location, c.App.Getenv)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	if name == "" {
		all, err := from.Snapshots(c.Ctx())
		if err != nil {
			return nil, err
		}
		if name, err = newestSnapshot(all); err != nil {
			return nil, fmt.Errorf("find snapshot in %s: %w", location, err)
		}
		fmt.Fprintf(c.Out.ErrOut, "Using %s, the newest of %d\n", from.Location(name), len(all))
	}
	content, err := from.OpenFile(c.Ctx(), name)
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", from.Location(name), err)
	}
	defer content.Close()
	return backup.Spool(content, api.MaxBackup)
}

// newestSnapshot returns the name of the last snapshot, unless they are from several clusters.
func newestSnapshot(all []archive.Snapshot) (string, error) {
	newest := map[string]string{}
	for _, s := range all {
		newest[s.Cluster] = s.Name()
	}
	switch names := slices.Sorted(maps.Values(newest)); len(names) {
	case 0:
		return "", cluster.Errorf(cluster.CodeNotFound, "no backup policy has saved one there: check the location, or append a file name")
	case 1:
		return names[0], nil
	default:
		return "", cluster.Errorf(cluster.CodeInvalid, "%d clusters have saved snapshots there: append one of the names %s",
			len(names), strings.Join(names, ", "))
	}
}
