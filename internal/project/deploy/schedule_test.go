package deploy

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

const withBackup = `services:
  db: {image: app}
  backup: {image: app, depends_on: [db], environment: {KEY: $KEY}, x-cluster: {schedule: "0 3 * * *", time_zone: Europe/Berlin}}
`

func (f *fixture) deployBackup(text string) {
	f.t.Helper()
	f.write("compose.yaml", text, ".env", "KEY=hunter1")
	f.must(f.newRun().up())
}

// launch starts a run of the service backup, as the leader does.
func (f *fixture) launch(slot int64) {
	job := f.job("shop-backup").PeriodicLaunch(slot)
	f.commit(func() { f.storeJobLocked(job) })
	f.advanceClock(scheduleTime + startTime)
}

func (f *fixture) loadedRun() *testRun {
	r := f.newRun()
	f.must(r.Load(r.ctx))
	return r
}

// backupStatuses returns the states that `ps -a` lists for the service backup.
func (f *fixture) backupStatuses() (all []string) {
	r := f.loadedRun()
	services, err := r.Services(r.ctx, []string{"backup"}, true)
	f.must(err)
	containers, err := r.Status(r.ctx, services)
	f.must(err)
	for _, c := range append(containers, r.Schedules(services, containers, time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC))...) {
		all = append(all, c.Status())
	}
	return all
}

func TestUpRegistersScheduledServiceWithoutRunningIt(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", withBackup, ".env", "KEY=hunter1")
		r := f.newRun()
		f.must(r.up())
		if got := r.statuses(); !strings.Contains(got, "backup scheduled") || strings.Contains(got, "backup start") {
			t.Errorf("statuses = %s, want backup to be only scheduled", got)
		}
		f.expect("job shop-backup: stopped=false starts=0")

		f.launch(1)
		f.expect(`alloc shop-backup/periodic-1\S+ running .*hunter1`)
		plan, err := f.newRun().plan(project.Request{RemoveOrphans: true})
		if f.must(err); plan.HasChanges() {
			t.Errorf("plan = %s, want no changes", toJSON(t, plan))
		}
	})
}

func TestStatusListsNextAndLastRun(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const next = "scheduled for 2030-01-02 03:00 CET"
		f.deployBackup(withBackup)
		wantList(t, "statuses", f.backupStatuses(), next)
		for slot := range int64(2) {
			f.launch(slot)
			f.advanceClock(batchTime)
		}
		f.launch(2)
		wantList(t, "statuses", f.backupStatuses(), "exited (0)", "running", next)
		f.advanceClock(batchTime)

		f.deployBackup(strings.Replace(withBackup, "backup: {image: app", "backup: {image: crash", 1))
		f.launch(3)
		f.advanceClock(batchTime)
		if got := f.backupStatuses(); len(got) != 2 || !strings.HasPrefix(got[1], next+" (last run failed with code ") {
			t.Errorf("statuses = %q, want a failed run", got)
		}
	})
}

func TestStopEndsRunAndStartOnlyResumesSchedule(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup(withBackup)
		r := f.loadedRun()
		f.launch(1) // after the command has read the jobs
		f.must(r.Stop(r.ctx, []string{"shop-backup"}))
		f.expect("job shop-backup: stopped=true", "job shop-backup/periodic-1: stopped=true", "!alloc shop-backup")
		wantList(t, "last status", f.backupStatuses()[1:], Stopped)

		r = f.loadedRun()
		f.must(r.Start(r.ctx, r.JobIDs(), StartOptions{}))
		f.expect("job shop-backup: stopped=false", "job shop-backup/periodic-1: stopped=true starts=1")
	})
}

func TestRemovalOfScheduledServiceIncludesItsRuns(t *testing.T) {
	for name, remove := range map[string]func(*fixture) error{
		"down": func(f *fixture) error { return f.newRun().down(DownRequest{Jobs: []string{"shop-backup"}}) },
		"orphan": func(f *fixture) error {
			f.write("compose.yaml", "services:\n  db: {image: app}\n")
			return f.newRun().upWith(project.Request{RemoveOrphans: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.deployBackup(withBackup)
				f.launch(1)
				f.advanceClock(batchTime)
				f.launch(2)
				f.must(remove(f))
				f.expect("job shop-db: stopped=false", "!job shop-backup", "!hunter")
			})
		})
	}
}

func TestDownKeepsRunsOfKeptService(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup(withBackup)
		f.launch(1)
		f.must(f.newRun().down(DownRequest{KeepJobs: []string{"shop-backup"}}))
		f.expect("job shop-backup/periodic-1: stopped=false", "!job shop-db")
	})
}

func TestRollbackRestoresScheduleWithoutRun(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup(withBackup)
		before := f.versions()
		f.deployBackup(strings.Replace(withBackup, "0 3", "0 4", 1))
		f.rollBack(RollbackRequest{Jobs: before})
		if got := project.DescribeSchedule(f.job("shop-backup")); got != "0 3 * * * (Europe/Berlin)" {
			t.Errorf("schedule = %s, want the earlier one", got)
		}
		f.expect("job shop-backup: stopped=false starts=0")
	})
}

func TestAddingScheduleToDeployedServiceIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup("services:\n  backup: {image: app}\n")
		f.write("compose.yaml", withBackup)
		err := wantError[*project.InvalidError](t, f.newRun().up())
		if got := err.Error(); !strings.Contains(got, "compose.yaml:3: services.backup.x-cluster: ") || !strings.Contains(got, "`cluster down shop/backup`") {
			t.Errorf("error = %s, want the line and the command", got)
		}
	})
}

func TestStartDoesNotWaitForContainersOfParameterizedJob(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup(withBackup)
		job := *f.job("shop-backup") // a job file can give its job the names of a Compose service
		job.Periodic, job.ParameterizedJob, job.Stop = nil, &cluster.ParameterizedJobConfig{}, true
		f.commit(func() { f.storeJobLocked(&job) })
		r := f.loadedRun()
		f.must(r.Start(r.ctx, []string{job.ID}, StartOptions{Timeout: time.Hour}))
	})
}

func TestImageUpdateAppliesToNextRun(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployBackup(strings.Replace(withBackup, "depends_on", "volumes: ['dumps:/dumps'], depends_on", 1) + "volumes: {dumps: {}}")
		f.launch(1)
		f.registry["app@"+newDigest] = newDigest
		r := f.newRunOf(nil)
		plan, err := r.PlanImageUpdate(r.ctx, ImageUpdateRequest{Digests: map[string]string{"app": newDigest}, KeepStateful: true})
		f.must(err)
		if len(plan.Jobs) != 2 || plan.Jobs[0].ID != "shop-backup" || len(plan.Writes[0].Volumes) != 1 || len(plan.Held)+len(plan.Warnings) > 0 {
			t.Fatalf("plan = %s, want backup with its volume, and db", toJSON(t, plan))
		}
		f.must(r.UpdateImages(r.ctx, plan, ApplyOptions{Timeout: time.Hour}))
		f.expect("job shop-backup: stopped=false starts=0", "job shop-backup/periodic-1: stopped=false starts=1", "job shop-db: stopped=false starts=2")

		f.launch(2)
		for id, want := range map[string]bool{"shop-backup/periodic-1": false, "shop-backup/periodic-2": true} {
			if image := referenceOf(f.job(id), "backup"); strings.HasSuffix(image, newDigest) != want {
				t.Errorf("%s runs %s, want the new digest: %t", id, image, want)
			}
		}
		f.expect(`alloc shop-backup/periodic-2\S+ running .*hunter1`)
		f.expectUpToDate(project.Request{})
	})
}

func TestImageUpdateOfScheduledServiceAlone(t *testing.T) {
	for name, test := range map[string]struct {
		stopped []string
		updated bool
	}{
		"running":            {updated: true},
		"suspended":          {stopped: []string{"shop-backup"}},
		"stopped dependency": {stopped: []string{"shop-db"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.registry["tool"], f.registry["tool@"+newDigest] = f.registry["app"], newDigest
				f.deployBackup(strings.Replace(withBackup, "backup: {image: app", "backup: {image: tool", 1))
				r := f.loadedRun()
				f.must(r.Stop(r.ctx, test.stopped))
				wasStopped := f.job("shop-backup").Stop
				plan, err := r.PlanImageUpdate(r.ctx, ImageUpdateRequest{Digests: map[string]string{"tool": newDigest}})
				f.must(err)
				f.must(r.UpdateImages(r.ctx, plan, ApplyOptions{Timeout: time.Hour}))
				job := f.job("shop-backup")
				if image := referenceOf(job, "backup"); strings.HasSuffix(image, newDigest) != test.updated || (len(plan.Held) == 0) != test.updated || job.Stop != wasStopped {
					t.Errorf("image = %s, held = %v, stopped = %t; want it updated: %t", image, plan.Held, job.Stop, test.updated)
				}
				f.expect("job shop-backup: .* starts=0", "job shop-db: .* starts=1")
			})
		})
	}
}
