// This file backs up the volumes to an archive destination and a restic one, and checks those backups.

package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// backupLane is the lane of these operations. During a round, only it uses soak.backups.
const backupLane = "backups"

// keptBackups is the retention of all policies.
const keptBackups = 3

// policyFlags allow any pause, because its length depends on the machine's load.
var policyFlags = fmt.Sprintf("-interval 1m -keep %d -max-pause 10m", keptBackups)

// savedBackup is a backup that `backup run` has confirmed.
type savedBackup struct {
	volume       dataVolume
	name         string
	acknowledged []string      // the records from before the command
	ended        time.Duration // the journal's age after the command
	readIn       int           // the round in which it was last read, or 0
}

// check returns an error unless content is what the volume had during the command.
func (b *savedBackup) check(content string) error {
	err := missingRecords(content, b.acknowledged)
	for record := range strings.FieldsSeq(content) {
		_, text, _ := strings.Cut(record, "-at-")
		if sent, _ := time.ParseDuration(text); sent > b.ended+time.Second { // a torn record has no time
			err = fmt.Errorf("it has the later record %s", record)
		}
	}
	if err != nil {
		return fmt.Errorf("backup %s: %w", b.name, err)
	}
	return nil
}

// setUpBackups schedules backups of all volumes, including the restored ones, with restic if it is installed.
func (s *soak) setUpBackups() error {
	lane, formats := s.newStep(), map[string]string{"restic": "-format restic -password-file restic.password"}
	s.destinations = []string{"restic", "archive"}
	if _, err := exec.LookPath("restic"); err != nil {
		s.t.Log("restic is not installed, so all backups are archives")
		s.destinations = s.destinations[1:]
	}
	err := s.writeFiles(".", map[string]string{"restic.password": "correct horse battery staple"})
	for _, name := range s.destinations {
		err = errors.Join(err, s.writeFiles(name, map[string]string{cluster.BackupCopyMarker: ""}),
			lane.run("backup destination add %s %s %s", formats[name], name, filepath.Join(s.dir, name)))
	}
	return errors.Join(err, lane.run("backup policy set -destination %s %s", s.destinations[0], policyFlags))
}

func setBackupPolicy(s *step) error {
	return s.run("backup policy set -volume %s -destination %s %s %s", pick(s.rng, dataVolumes...).name,
		pick(s.rng, s.destinations...), policyFlags, pick(s.rng, "", "-test-every 1h"))
}

// runBackup backs up a random volume.
func (s *step) runBackup() (*savedBackup, error) {
	v := pick(s.rng, dataVolumes...)
	b := &savedBackup{volume: v, acknowledged: s.records.of(v.service)}
	output, err := s.whenIdle("backup run -t backup={{.Backup}} %s", v.name)
	if err != nil {
		return nil, err
	}
	_, name, _ := strings.Cut(output, "backup=")
	b.name, b.ended = strings.TrimSpace(name), s.journal.age()
	s.backups = append(s.backups, b)
	return b, nil
}

// restoreBackup restores a new backup, or its one file, into a new volume, and reads that through an archive.
func restoreBackup(s *step) error {
	b, err := s.runBackup()
	if err != nil || len(b.acknowledged) == 0 { // the file may not exist yet
		return err
	}
	name := fmt.Sprint(copyPrefix, "stored-", s.round)
	file := filepath.Join(s.dir, name+".tar")
	defer os.Remove(file)
	if _, err := s.whenIdle("backup restore %s -to %s %s %s", pick(s.rng, "", "-path records"), name, b.volume.name, b.name); err != nil {
		return err
	}
	if _, err := s.whenIdle("volume backup %s %s", name, file); err != nil {
		return err
	}
	content, err := recordsInBackup(file)
	if err = errors.Join(err, b.check(content)); err != nil {
		s.violation("a restore has the data of its backup", err)
	}
	_, err = s.whenIdle("backup run %s", name) // creates a mirror, which must be removed with the volume
	return err
}

func testBackup(s *step) error {
	b, err := s.runBackup()
	if err == nil {
		_, err = s.whenIdle("backup test %s %s", pick(s.rng, "", "", "-sample"), b.volume.name)
	}
	return err
}

// volumeIsBusy matches the refusals that end by themselves.
var volumeIsBusy = regexp.MustCompile(`is in progress|try again when that finishes`)

// whenIdle repeats a command while it is refused because of another backup or test, such as a scheduled one.
func (s *step) whenIdle(format string, args ...any) (output string, err error) {
	_ = s.await("an idle volume", func(context.Context) error { // err has the result
		if output, err = s.cli(format, args...); err != nil && !errors.Is(err, errInterrupted) && volumeIsBusy.MatchString(output) {
			s.pause(500*time.Millisecond, time.Second)
			return err
		}
		return nil
	})
	return output, err
}

// needsRead is true for a new backup, and after a fault that can have lost it.
func (s *soak) needsRead(b *savedBackup) bool {
	return b.readIn == 0 || s.lossy[s.round] && b.readIn < s.round
}

// checkBackups lists a volume's backups only if one needs to be read, because each node runs restic for that.
func (s *soak) checkBackups(ctx context.Context) error {
	lane := s.newStep()
	for _, v := range dataVolumes {
		if !slices.ContainsFunc(s.backups, func(b *savedBackup) bool { return b.volume == v && s.needsRead(b) }) {
			continue
		}
		var list api.StoredBackups
		output, err := s.hosts[0].CLI(ctx, "backup", "list", "-json", v.name)
		if err == nil {
			err = json.Unmarshal([]byte(output), &list)
		}
		if err != nil {
			return err
		}
		for _, b := range slices.Clone(s.backups) {
			if b.volume != v {
				continue
			}
			if slices.ContainsFunc(list.Backups, func(listed api.StoredBackup) bool { return listed.Name == b.name }) {
				err = lane.readBackup(b)
			} else if err = checkExpired(b.name, list.Backups); err == nil {
				s.backups = slices.DeleteFunc(s.backups, func(other *savedBackup) bool { return other == b })
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkExpired returns an error unless enough later backups are in the same destination. Names sort by time.
func checkExpired(name string, listed []api.StoredBackup) error {
	later := slices.DeleteFunc(slices.Clone(listed), func(b api.StoredBackup) bool {
		return b.Name < name || filepath.Ext(b.Name) != filepath.Ext(name)
	})
	if len(later) < keptBackups {
		return fmt.Errorf("backup %s is not listed, but has only %d later ones", name, len(later))
	}
	return nil
}

func (s *step) readBackup(b *savedBackup) error {
	if !s.needsRead(b) || len(b.acknowledged) == 0 {
		return nil
	}
	if err := s.run("backup restore -replace -path records -output . %s %s", b.volume.name, b.name); err != nil {
		return err
	}
	content, err := os.ReadFile(filepath.Join(s.dir, "records"))
	if err = errors.Join(err, b.check(string(content))); err == nil {
		b.readIn = s.round
	}
	return err
}

// repeatFailedTests does what the problem advises. A fault can fail a test, and the schedule retries only
// after an hour.
func (s *soak) repeatFailedTests(ctx context.Context) error {
	list, err := s.api().Problems(ctx, api.Query{})
	if err != nil {
		return err
	}
	for _, p := range list.Problems {
		if p.Code == api.ProblemBackupTestFailed && s.wasDisturbed {
			s.journal.note("%s: %s", p.Title, p.Detail)
			err = errors.Join(err, s.newStep().run("backup test %s", p.VolumeID))
		}
	}
	return err
}

func (s *soak) checkNoTestIsLeft(ctx context.Context) error {
	jobs, _, jobsErr := s.api().Jobs(ctx, api.Query{})
	volumes, _, volumesErr := s.api().Volumes(ctx, api.Query{})
	left := findContainers("", true)
	for _, job := range jobs {
		if strings.Contains(job.ID, testInfix) {
			left = append(left, "job "+job.ID)
		}
	}
	for _, v := range volumes {
		if strings.Contains(v.Name, testInfix) {
			left = append(left, "volume "+v.Name)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("these remain: %q", left)
	}
	return errors.Join(jobsErr, volumesErr)
}

// testInfix is in the names of a test restore's job and volumes.
const testInfix = "backup-test-"

// checkNothingIsFrozen looks for stopped processes, because the supervisor freezes tasks with SIGSTOP.
func (s *soak) checkNothingIsFrozen(context.Context) error {
	processes, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, path := range processes {
		status, _ := os.ReadFile(path) // it may have exited
		if strings.HasPrefix(string(status), "Name:\tworkload\n") && strings.Contains(string(status), "State:\tT") {
			return fmt.Errorf("the task %s is stopped", filepath.Dir(path))
		}
	}
	return nil
}

// checkMirrors can take a poll of the nodes, so it does not run after each round.
func (s *soak) checkMirrors(ctx context.Context) error {
	volumes, _, err := s.api().Volumes(ctx, api.Query{})
	for _, h := range s.hosts {
		mirrors, _ := filepath.Glob(filepath.Join(h.Data(), "volumes/.restic/*-*"))
		for _, mirror := range mirrors {
			if !slices.ContainsFunc(volumes, func(v api.VolumeStub) bool { return v.ID.String() == filepath.Base(mirror) }) {
				err = errors.Join(err, fmt.Errorf("%s has no volume", mirror))
			}
		}
	}
	return err
}
