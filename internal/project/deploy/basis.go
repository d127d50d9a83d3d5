// This file checks that a plan is confirmed, and that what it was based on has not changed.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// StaleError means that a plan was refused because it is out of date. No job and no file in a volume
// was changed, and the caller can make a new one.
type StaleError struct {
	Changed string // such as `job "shop-web"`
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("apply plan: %s has changed since the plan was made: make a new one", e.Changed)
}

func stale(format string, args ...any) error { return &StaleError{fmt.Sprintf(format, args...)} }

// maxPlans limits how often a command plans again, because others keep changing the project.
const maxPlans = 20

// RetryStale calls planAndApply until its plan is not stale.
func RetryStale(planAndApply func() error) (err error) {
	for range maxPlans {
		if err = planAndApply(); !errors.As(err, new(*StaleError)) {
			break
		}
	}
	return err
}

// UnconfirmedError means that a plan was refused because it lacks a confirmation.
type UnconfirmedError struct{ project.Confirmation }

func (e *UnconfirmedError) Error() string {
	return "apply plan: it needs a confirmation: " + e.Question
}

func (e *Engine) newBasis() project.Basis {
	return project.Basis{Project: e.config.Name, Namespace: e.config.Namespace, RecordDigest: e.record.Digest(),
		JobIndexes: map[string]uint64{}, VolumeIDs: map[string]cluster.ID{}}
}

// admit makes the checks that need no request.
func (e *Engine) admit(b project.Basis, confirmed []project.Confirmation) error {
	if b.Project != e.config.Name || b.Namespace != e.config.Namespace {
		return fmt.Errorf("apply plan: it is for project %q in namespace %q", b.Project, b.Namespace)
	}
	for _, c := range b.Confirmations {
		if !slices.Contains(confirmed, c) {
			return &UnconfirmedError{c}
		}
	}
	return nil
}

// checkBasis returns a *StaleError if the project differs from what a plan expects.
func (e *Engine) checkBasis(ctx context.Context, b project.Basis) error {
	if e.record.Digest() != b.RecordDigest {
		return stale("the record of project %q", b.Project)
	}
	for _, id := range slices.Sorted(maps.Keys(b.JobIndexes)) {
		if e.jobs[id].JobModifyIndex != b.JobIndexes[id] {
			return stale("job %q", id)
		}
	}
	if len(b.VolumeIDs) == 0 {
		return nil
	}
	volumes, err := e.listVolumes(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(b.VolumeIDs)) {
		if volumes[name].ID != b.VolumeIDs[name] {
			return stale("volume %q", name)
		}
	}
	return nil
}

// CheckOrigin warns, and returns a confirmation, if the project was deployed from another origin. verb
// starts the question.
func (e *Engine) CheckOrigin(origin project.Origin, verb string) []project.Confirmation {
	return e.checkOrigin(origin, verb, e.warn)
}

func (e *Engine) checkOrigin(origin project.Origin, verb string, warn func(project.Problem)) []project.Confirmation {
	last := e.record.Origin()
	if origin.Location == "" || last.Location == "" || last == origin || len(e.JobIDs())+len(e.record.Volumes) == 0 {
		return nil
	}
	article := "another"
	if last.Kind != origin.Kind {
		article = "the"
	}
	warn(warning("project %q was deployed from %s %s, %s. If this is a different project, give it another name with %s or %s",
		e.config.Name, article, last.Kind, last.Location, e.config.Terms.Name, e.config.Terms.NameKey))
	return []project.Confirmation{{Kind: project.ConfirmOrigin, Question: fmt.Sprintf("%s project %q?", verb, e.config.Name)}}
}
