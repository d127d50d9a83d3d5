// This file implements `cluster backup test`.

package backupcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/api"
)

func backupTest(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "test", Short: "restore a backup into a scratch volume, and start its service on it",
		Args: "VOLUME|PROJECT [BACKUP]", MinArgs: 1, MaxArgs: 2,
		Long: "The volume's node restores the newest backup, with those of the service's other volumes. It starts a\n" +
			"copy of the service that has its environment and secrets, but no network, host access or other data.\n" +
			"The test passes when the copy is healthy, and its action \"backup-test\" and -command have succeeded.\n" +
			"Everything is then removed. The test continues if the command is interrupted. If a volume's first\n" +
			"backup is running or due, the command waits for it.\n\n" +
			"With -sample, or without free space, nothing is restored: an archive is read and verified, and of a\n" +
			"restic backup a random sample of files. `cluster volume status` shows the last result.",
		Example: "cluster backup test shop\ncluster backup test -command 'psql -U postgres -c \"select count(*) from orders\"' shop_data\n" +
			"cluster backup test -sample photos",
		Flags: []cli.Flag{atFlag(),
			&cli.StringFlag{Name: "command", Usage: "also run the shell `COMMAND`, or a JSON array of arguments, in the copy"},
			&cli.BoolFlag{Name: "sample", Usage: "only read the backup, for a large volume or a service that needs others"},
			agekeys.IdentityFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: refuseEmptyName(testBackups),
	})
}

// backupTester has what the tests of a project's volumes share.
type backupTester struct {
	*cli.Context
	client  *api.Client
	choice  storedbackup.Choice
	request api.BackupTestRequest
}

func testBackups(c *cli.Context, client *api.Client) (err error) {
	t := backupTester{Context: c, client: client, request: api.BackupTestRequest{Sample: c.Bool("sample")}}
	if t.choice, err = readChoice(c); err != nil {
		return err
	}
	if text := c.String("command"); c.IsSet("command") {
		if json.Unmarshal([]byte(text), &t.request.Command) != nil {
			t.request.Command = []string{"/bin/sh", "-c", text}
		}
		if strings.TrimSpace(text) == "" || len(t.request.Command) == 0 {
			return errors.New("read flag -command: it is empty")
		}
	}
	selected, err := selectVolumes(c, client)
	if err != nil {
		return err
	}
	if selected.project != "" && t.choice.Name == "" && t.request.Command == nil {
		return t.testProject(selected)
	}
	source, err := selected.single("test one backup or command")
	if err != nil {
		return err
	}
	if source.Volume == nil {
		return fmt.Errorf("test %q: namespace %q has no such volume or project: `cluster backup list` shows them",
			cli.TruncateInput(c.Args().First()), source.Namespace)
	}
	if t.choice == (storedbackup.Choice{}) {
		if _, err := awaitFirstBackup(c, client, &source); err != nil {
			return err
		}
	}
	test, err := t.test(source)
	if test != nil && c.WantsStructured() {
		err = cmp.Or(c.PrintStructured(test), err)
	}
	return err
}

// testProject continues after a failure, so that all volumes get a result.
func (t *backupTester) testProject(selected selection) error {
	var tests []*api.BackupTest
	var covered []string
	var failures []error
	var sources []storedbackup.Source
	for _, source := range selected.sources { // first, because a test also restores the service's other volumes
		if source.Volume == nil {
			continue
		}
		hasBackup, err := source.Volume.History().Newest != nil, error(nil)
		if t.choice.At.IsZero() {
			hasBackup, err = awaitFirstBackup(t.Context, t.client, &source)
		}
		switch {
		case t.Ctx().Err() != nil:
			return t.Ctx().Err()
		case err != nil:
			failures = append(failures, err)
		case hasBackup:
			sources = append(sources, source)
		default:
			t.Out.Warn("volume %q is not tested, because it has no stored backup", source.Name)
		}
	}
	for _, source := range sources {
		if slices.Contains(covered, source.Name) {
			continue
		}
		if !t.WantsStructured() {
			t.Out.Heading("Volume " + source.Name)
		}
		test, err := t.test(source)
		if t.Ctx().Err() != nil {
			return cmp.Or(err, t.Ctx().Err())
		}
		if test != nil {
			tests = append(tests, test)
		}
		if err != nil {
			failures = append(failures, err)
		} else {
			covered = append(covered, test.Result.Volumes...)
		}
	}
	if len(tests)+len(failures) == 0 {
		return fmt.Errorf("test project %q: none of its volumes has a backup: make one with `cluster backup run`", selected.project)
	}
	if t.WantsStructured() && len(tests) > 0 {
		failures = append(failures, t.PrintStructured(tests))
	}
	return errors.Join(failures...)
}

// test returns the finished test, also if it has failed, or else nil.
func (t *backupTester) test(source storedbackup.Source) (*api.BackupTest, error) {
	v, req := source.Volume, t.request
	encrypted := v.History().Newest.Encrypted()
	if t.choice.Name != "" || !t.choice.At.IsZero() { // otherwise the leader chooses, and records a missing backup as a failure
		b, err := chooseBackup(t.Context, t.client, source, t.choice)
		if err != nil {
			return nil, err
		}
		req.Backup, encrypted = b.Name, b.Encrypted
	}
	var err error
	if req.Identity == "" {
		if req.Identity, err = readIdentity(t.Context, encrypted); err != nil {
			return nil, err
		}
		t.request.Identity = req.Identity
	}
	started, err := t.client.TestBackup(t.Ctx(), v.ID, req)
	if err != nil {
		return nil, err
	}
	latest := func() (*api.BackupTest, error) { return t.client.BackupTest(t.Ctx(), v.ID) }
	test, err := transfer.Follow(t.Context, "read", started, latest, func(test *api.BackupTest) (transfer.OperationStatus, error) {
		if test == nil || !test.Requested.Equal(started.Requested) {
			return transfer.OperationStatus{}, fmt.Errorf("test volume %q: the leader has changed, which ends a test: run the command again", v.Name)
		}
		return transfer.OperationStatus{Done: test.Result != nil, Phase: termfmt.Printable(test.Phase),
			Copied: cluster.VolumeProgress{Bytes: test.Bytes}, Continues: "the test continues in the background"}, nil
	})
	if err != nil {
		return nil, err
	}
	return test, t.report(v, test)
}

// report prints a finished test, and returns its error.
func (t *backupTester) report(v *cluster.Volume, test *api.BackupTest) error {
	r := *test.Result
	for _, note := range r.Notes {
		t.Out.Warn("%s", termfmt.Printable(note))
	}
	if !t.WantsStructured() {
		for line := range strings.Lines(test.Output) {
			t.Out.Line("  %s", termfmt.Printable(strings.TrimRight(line, "\r\n")))
		}
	}
	if r.Error != "" {
		return agekeys.WithIdentityHint(test.ErrorReason.Errorf(cluster.CodeRejected, "test volume %q: %s", v.Name, termfmt.Printable(r.Error)))
	}
	if !t.WantsStructured() {
		r.Job = t.serviceName(v.Namespace, r.Job)
		t.Out.Line("Backup %s passed in %s: %s", r.Backup, testrestore.Round(r.Duration), termfmt.Printable(testrestore.Describe(&r)))
	}
	return nil
}

// serviceName returns a job's display name, or its ID if it cannot be read. id can be "".
func (t *backupTester) serviceName(namespace, id string) string {
	if id == "" {
		return ""
	}
	job, _, err := t.client.Job(t.Ctx(), id, api.Query{Namespace: namespace})
	if err != nil {
		return id
	}
	return job.DisplayName()
}
