// This file checks Jobs and CronJobs.

package conformance

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// indexedJob returns a Job whose pods report the event "NAME-INDEX v1 run".
func indexedJob(name string, completions, parallelism int, spec ...string) string {
	return workload("Job", name, members(fmt.Sprintf("completionMode: Indexed, completions: %d, parallelism: %d", completions, parallelism), members(spec...)),
		once, only(reports("v1")))
}

// indexRuns returns the index of each run of an indexed Job, sorted.
func (s *scenario) indexRuns(name string) string {
	var indexes []string
	for _, e := range s.matching(name + `-\d v1 run`) {
		indexes = append(indexes, e.text[len(name)+1:][:1])
	}
	slices.Sort(indexes)
	return strings.Join(indexes, "")
}

func jobs(s *scenario) {
	s.check("job-indexed", func() {
		s.apply(workload("Job", "indexed", "completionMode: Indexed, completions: 4, parallelism: 2", once, only(shell("probe report \"$0\" $JOB_COMPLETION_INDEX run"), "args: [SERVER]")))
		for i := range 4 {
			s.expect("runs", len(s.matching(fmt.Sprintf("indexed-%d %[1]d run", i))), "1")
		}
	})
	s.check("job-restarts", func() {
		s.apply(workload("Job", "flaky", "completions: 4, parallelism: 2", "restartPolicy: OnFailure", "volumes: [{name: v, emptyDir: {}}]",
			only(shell("[ -e /v/failed ] || { touch /v/failed; exit 1; }"), "volumeMounts: [{name: v, mountPath: /v}]")))
		s.expect("pods", s.pods("flaky"), `(\S+ 0/1 Completed 1 \w,?){4}`)
	})
	s.check("job-deleted", func() {
		s.respond("endless-.* run", never)
		s.submit(indexedJob("endless", 4, 2))
		s.awaitEvents("endless-.* run", 2)
		s.delete("job/endless")
		s.awaitEvents("endless-.* stop", 2)
		s.awaitPods("endless", "")
		s.expect("runs", s.indexRuns("endless"), "01")
	})
	s.check("job-success-all", func() {
		s.apply(indexedJob("all", 2, 2, "successPolicy: {rules: [{succeededCount: 2}]}"))
		s.expect("runs", s.indexRuns("all"), "01")
	})
	for name, rule := range map[string]string{"count": "succeededCount: 1", "indexes": "succeededIndexes: '0'"} {
		s.check("job-success-"+name, func() {
			s.respond(name+"-[12] v1 run", never)
			s.apply(indexedJob(name, 3, 3, "successPolicy: {rules: [{"+rule+"}]}"))
			s.awaitPods(name, `(\S+ 0/1 \S+ 0 \w,?)+`)
		})
	}
}

// jobPolicies lets a pod succeed in the first attempt that its policy forbids, so that the Job ends soon.
func jobPolicies(s *scenario) {
	onExit := func(action string) string {
		return "podFailurePolicy: {rules: [{action: " + action + ", onExitCodes: {operator: In, values: [1]}}]}"
	}
	s.respond("fail-job-0 v1 run", 1, 0)
	s.respond("max-failed-0 v1 run", 1, 0)
	s.respond("fail-index-1 v1 run", 1, 0)
	s.respond("per-index-1 v1 run", 1, 1, 0)
	s.respond("per-index-3 v1 run", 1, 1, 0)
	for _, c := range []struct{ name, manifest, runs string }{
		{"fail-job", indexedJob("fail-job", 2, 1, onExit("FailJob")), "0"},
		{"fail-index", indexedJob("fail-index", 2, 2, "backoffLimitPerIndex: 1", onExit("FailIndex")), "01"},
		{"per-index", indexedJob("per-index", 4, 2, "backoffLimitPerIndex: 1"), "011233"},
		{"max-failed", indexedJob("max-failed", 3, 1, "backoffLimitPerIndex: 0, maxFailedIndexes: 0"), "0"},
	} {
		s.check("job-"+c.name, func() {
			s.timeout = waitTimeout // a timeout must not pass for the Job's failure
			s.fails("exit status 2", c.manifest)
			s.awaitPods(c.name, `(\S+ 0/1 (Completed|Error|Stopped) 0 \w,?)+`)
			s.expect("runs", s.indexRuns(c.name), c.runs)
		})
	}
}

// cronJobs waits for two launches of schedules whose pods never finish.
func cronJobs(s *scenario) {
	cronJob := func(name, spec string) string {
		return object("batch/v1", "CronJob", name, "spec: {schedule: '* * * * *', "+spec+", jobTemplate: {spec: {"+template(name, once, only(reports("v1")))+"}}}")
	}
	s.respond(".* run", never)
	s.apply(cronJob("allow", "concurrencyPolicy: Allow"), cronJob("forbid", "concurrencyPolicy: Forbid"),
		cronJob("replace", "concurrencyPolicy: Replace"), cronJob("suspended", "suspend: true"))
	s.awaitEvents("forbid-.* run", 1)
	s.awaitEvents("replace-.* run", 1)
	nextLaunch := time.Now().Truncate(time.Minute).Add(time.Minute)
	s.check("cron-allow", func() {
		s.await("the next launch", "true", func() string {
			runs := s.matching("allow-.* run")
			return fmt.Sprint(len(runs) > 1 && runs[len(runs)-1].at.After(nextLaunch))
		})
		s.expect("stops", s.reported("allow-.* stop"), "")
	})
	s.check("cron-replace", func() {
		s.awaitEvents("replace-.* run", 2)
		s.awaitEvents("replace-.* stop", 1)
	})
	s.check("cron-forbid", func() { s.expect("pods", s.pods("forbid"), readyPods(1)) })
	s.check("cron-suspended", func() { s.expect("pods", s.pods("suspended"), "") })
}
