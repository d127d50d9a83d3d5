package deploy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// inBackground starts a change, and returns once it blocks.
func inBackground(change func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- change() }()
	synctest.Wait()
	return result
}

func TestSecondRunNamesHolderAndWaits(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited(".env", "DB=hunter3\nWEB=hunter4")(f) // the update takes several TTLs
		first, second := f.newRun(), f.newRun()
		first.config.Holder = "grace"
		result := inBackground(first.up)
		second.forbidWrites()
		f.must(second.up())
		f.must(<-result)
		if got, want := second.events[0], (LockHeld{`project "shop"`, "grace"}); got != want {
			t.Errorf("first event = %+v, want %+v", got, want)
		}
	})
}

func TestRunThatLosesRaceForLockFindsItsPlanStale(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		loser, winner := f.newRun(), f.newRun()
		var result <-chan error
		loser.connection.onWrite = func(point string) {
			if point == "before lock compose/shop" && result == nil {
				result = inBackground(winner.up)
			}
		}
		wantError[*StaleError](t, loser.up())
		f.must(<-result)
		f.expect("!locked=true|holder|starts=2")
	})
}

func TestRunThatHasLostLockWritesNothing(t *testing.T) {
	for _, last := range []string{"put nomad/jobs/shop-db", "register shop-db", "create volume shop_data",
		"create volume shop_state", "upload to shop_state"} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.writeShop()
			r := f.newRun()
			r.connection.onWrite = func(point string) {
				if strings.HasPrefix(point, "after "+last) {
					f.commit(func() { f.unlockLocked(r.recordPath()) })
					r.forbidWrites()
				}
			}
			if err := r.up(); !errors.Is(err, ErrLockLost) {
				t.Errorf("after %s: error = %v, want ErrLockLost", last, err)
			}
		})
	}
}

func TestEveryWriteIsFenced(t *testing.T) {
	lost := &projectLock{client: &fakeClient{fakeCluster: newFakeCluster(t)}, cancel: func(error) {},
		variable: cluster.Variable{Lock: &cluster.VariableLock{ID: "expired"}}}
	client, writes := reflect.ValueOf(newFencedClient(nil, lost)), reflect.TypeFor[Writer]()
	for i := range writes.NumMethod() {
		write, args := writes.Method(i), []reflect.Value{reflect.ValueOf(t.Context())}
		for len(args) < write.Type.NumIn() {
			args = append(args, reflect.Zero(write.Type.In(len(args))))
		}
		results := client.MethodByName(write.Name).Call(args) // panics if it reaches the nil client
		if err, _ := results[len(results)-1].Interface().(error); !errors.Is(err, ErrLockLost) {
			t.Errorf("%s: error = %v, want ErrLockLost", write.Name, err)
		}
	}
}

func TestOnlyLongOutageLosesLock(t *testing.T) {
	for outage, want := range map[time.Duration]error{lockTTL / 2: nil, lockTTL + time.Second: ErrLockLost} {
		simulate(t, func(t *testing.T, f *fixture) {
			edited("site.conf", "two")(f)
			r := f.newRun()
			result := inBackground(r.up)
			r.connection.offline.Store(true)
			time.Sleep(outage)
			r.connection.offline.Store(false)
			if err := <-result; !errors.Is(err, want) {
				t.Errorf("after an outage of %s: error = %v, want %v", outage, err, want)
			}
		})
	}
}

func TestLockNeedsNoFurtherPermission(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		for i, forbidden := range []string{`^destroy| compose/shop.`, ` compose/`} { // the update leaves the record as it is
			f.write("compose.yaml", fmt.Sprintf("services: {web: {image: app, command: [v%d]}}", i))
			r := f.newRun()
			r.connection.forbidden = regexp.MustCompile(forbidden).MatchString
			f.must(r.up())
			f.expect(fmt.Sprintf("starts=%d", i+1), "!locked=true|holder")
		}
	})
}

func TestLockOfProjectThatWasNeverDeployedLeavesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services: {web: {build: missing}}")
		wantError[*fs.PathError](t, f.newRun().up())
		f.expect("!.")
		r := f.newRun()
		r.forbidWrites()
		f.must(r.down(DownRequest{Volumes: true}))
	})
}

func TestWaitForLockTimesOut(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited("site.conf", "two")(f)
		result := inBackground(f.newRun().up)
		second := f.newRun()
		second.config.LockTimeout = stopTime / 2
		second.forbidWrites()
		if err := second.up(); !errors.Is(err, ErrLockTimeout) {
			t.Errorf("error = %v, want ErrLockTimeout", err)
		}
		f.must(<-result)
	})
}

// A batch job has no deployment whose cancellation would end the wait.
func TestRunReleasesLockIfAwaitedJobIsChanged(t *testing.T) {
	const id = "shop-migrate"
	for verb, change := range map[string]func(*testRun) error{
		"stopped": func(r *testRun) error { return r.deregister(r.ctx, id, false) },
		"removed": func(r *testRun) error {
			r.connection.commit(func() { delete(r.connection.jobs, id) })
			return nil
		},
		"updated": func(r *testRun) error {
			r.connection.commit(func() {
				job := *r.connection.jobs[id].versions[0]
				job.Priority++
				r.connection.storeJobLocked(&job)
			})
			return nil
		},
	} {
		t.Run(verb, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.write("compose.yaml", "services: {migrate: {image: app, deploy: {mode: replicated-job}}}")
				result := inBackground(f.newRun().up)
				time.Sleep(batchTime / 2)
				f.must(change(f.newRun()))
				got := wantError[*StartError](t, <-result).Failures[0].Reason
				if want := "another command has " + verb + " it"; got != want {
					t.Errorf("reason = %q, want %q", got, want)
				}
				f.expect("!locked=true|holder")
			})
		})
	}
}

func TestWaitForLockSurvivesAgentRestart(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited("site.conf", "two")(f)
		first, waiter := inBackground(f.newRun().up), f.newRun()
		second := inBackground(waiter.up)
		waiter.connection.offline.Store(true)
		f.must(<-first)
		synctest.Wait()
		waiter.connection.offline.Store(false)
		if err := <-second; err != nil {
			t.Errorf("error = %v, want nil", err)
		}
	})
}

func TestUploadFailsIfLockExpiresAfterLastRenewal(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		r := f.newRun()
		r.connection.onWrite = func(point string) {
			if strings.HasPrefix(point, "before copy to") {
				f.commit(func() { f.unlockLocked(r.recordPath()) })
			}
		}
		wantErrorText(t, r.up(), "lock has expired")
		for name, v := range f.volumes {
			if len(v.files) > 0 {
				t.Errorf("volume %s has the files %v, want none", name, v.files)
			}
		}
	})
}

func TestWithLockSerializesChangesAndLeavesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		hold := func(r *testRun) error {
			return WithLock(r.ctx, r.config, "kube/lock", "the namespace", func(context.Context, Client) error {
				time.Sleep(3 * lockTTL)
				return nil
			})
		}
		start, first := time.Now(), f.newRun()
		result := inBackground(func() error { return hold(first) })
		f.must(errors.Join(hold(f.newRun()), <-result))
		if took := time.Since(start); took < 6*lockTTL {
			t.Errorf("both changes ended after %s, so they overlapped", took)
		}
		f.expect("!.")
	})
}

func TestWithLockWarnsIfTokenCannotReadVariable(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		r, changed := f.newRun(), false
		r.connection.unreadable = "kube/lock"
		f.must(WithLock(r.ctx, r.config, "kube/lock", "the namespace", func(context.Context, Client) error { changed = true; return nil }))
		if !changed || len(r.events) != 1 {
			t.Errorf("changed = %t, events = %v; want the change and a warning", changed, r.events)
		}
	})
}
