package cluster_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func readPolicy(t testing.TB, text string) *cluster.ScalingPolicy {
	p := new(cluster.ScalingPolicy)
	if err := json.Unmarshal([]byte(text), &p.Policy); err != nil {
		t.Fatal(err)
	}
	return p
}

// Each problem names the valid alternatives, and leaves the rest of the policy in effect.
func TestScalingPolicyProblems(t *testing.T) {
	for policy, want := range map[string]string{
		`{}`:                 "",
		`{"cooldown": "1m"}`: "requires a check",
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`:                                "",
		`{"check": [{"a": [{"query": "avg_cpu", "strategy": [{"target-value": [{"target": "70"}]}]}]}]}`:                      "",
		`{"check": {"a": {"query": "avg_cpux", "strategy": {"target-value": {"target": 70}}}}}`:                               `did you mean "avg_cpu"?`,
		`{"check": {"a": {"source": "datadog", "query": "x", "strategy": {"target-value": {"target": 70}}}}}`:                 `"nomad-apm", "prometheus", "url" or "ingress"`,
		`{"check": {"a": {"source": "url", "strategy": {"pass-through": {}}}}}`:                                               "query is missing",
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"target-vale": {"target": 70}}}}}`:                                 `did you mean "target-value"?`,
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {}}}}}`:                                            "target is required",
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70, "treshold": 1}}}}}`:                 `unknown key "treshold"`,
		`{"cooldwn": "1m", "check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`:               `did you mean "cooldown"?`,
		`{"cooldown": "soon", "check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`:            `got "soon": using 5m0s`,
		`{"evaluation_interval": "1ms", "check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`:  "every 1s",
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"threshold": {"delta": 1}}}}}`:                                     "lower_bound or upper_bound is required",
		`{"check": {"a": {"query": "avg_cpu", "strategy": {"threshold": {"lower_bound": 1, "delta": 1, "value": 2}}}}}`:       "expected exactly one of them, got 2",
		`{"check": {"a": {"schedule": {"start": "0 9 * * *", "duration": "8h"}, "strategy": {"fixed-value": {"value": 3}}}}}`: "",
		`{"check": {"a": {"schedule": {"start": "0 9 * * *"}, "strategy": {"fixed-value": {"value": 3}}}}}`:                   "either an end or a duration",
		`{"check": {"a": {"schedule": {"start": "nine", "duration": "8h"}, "strategy": {"fixed-value": {"value": 3}}}}}`:      `read cron expression "nine"`,
		`{"check": {"a": {"source": "ingress", "query": "requests", "strategy": {"target-value": {"target": 70}}}}}`:          "",
		`{"check": {"a": {"source": "ingress", "query": "request", "strategy": {"per-instance": {"target": 70}}}}}`:           `did you mean "requests"?`,
		`{"check": {"a": {"source": "ingress", "query": "open", "strategy": {"target-value": {"target": 0}}}}}`:               "target must be greater than 0",
		`{"check": {"a": {"source": "ingress", "query": "open", "strategy": {"threshold": {"lower_bound": 1, "delta": 1}}}}}`: `"threshold" cannot be used with source "ingress": expected "per-instance" or "target-value"`,
		`{"on_check_error": "stop", "check": {"a": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`:      `"fail" or "ignore"`,
	} {
		_, problems := readPolicy(t, policy).Rules()
		if got := problems.Lines(); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s:\n%s\nwant %s", policy, got, want)
		}
	}
}

func TestScalingSchedule(t *testing.T) {
	rules, problems := readPolicy(t, `{"check": {
		"day": {"schedule": {"start": "0 9 * * MON-FRI", "end": "0 17 * * *", "time_zone": "Europe/Berlin"}, "strategy": {"fixed-value": {"value": 3}}},
		"night": {"schedule": {"start": "0 22 * * *", "duration": "8h"}, "strategy": {"fixed-value": {"value": 3}}}}}`).Rules()
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for at, want := range map[string]string{
		"2027-03-01T07:59:59Z": "false false", // a Monday, when Berlin is an hour ahead
		"2027-03-01T08:00:00Z": "true false",
		"2027-03-01T15:59:59Z": "true false",
		"2027-03-01T16:00:00Z": "false false",
		"2027-03-06T10:00:00Z": "false false",
		"2027-03-06T22:00:00Z": "false true",
		"2027-03-07T05:59:59Z": "false true",
		"2027-03-07T06:00:01Z": "false false",
	} {
		now, err := time.Parse(time.RFC3339, at)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(rules.Checks[0].Hours.Open(now), " ", rules.Checks[1].Hours.Open(now)); got != want {
			t.Errorf("%s: %s, want %s", at, got, want)
		}
	}
}

// Only an allowed URL and paths below it may be queried, not URLs that merely look similar.
func TestAutoscalingURLAllowList(t *testing.T) {
	config := cluster.AutoscalingConfig{URLs: []string{"http://queue.example:8080/stats", "https://other.example"}}
	for url, allowed := range map[string]bool{
		"http://queue.example:8080/stats": true, "http://queue.example:8080/stats/a?b=c#d": true, "http://QUEUE.example:8080/stats/": true,
		"https://other.example/anything": true, "https://other.example:443/x": true,
		"http://queue.example:8080/statsx": false, "http://queue.example:8080/stats/../admin": false, "http://queue.example:8080/": false,
		"http://queue.example/stats": false, "https://queue.example:8080/stats": false, "http://queue.example:8080@elsewhere.example/stats": false,
		"https://other.example.org/": false, "file:///etc/passwd": false, "stats": false,
	} {
		if err := config.May(&cluster.ScalingCheck{Source: cluster.ScalingSourceURL, Query: url}); (err == nil) != allowed {
			t.Errorf("%s: %v, want allowed = %v", url, err, allowed)
		}
	}
	if err := config.May(&cluster.ScalingCheck{Source: cluster.ScalingSourcePrometheus}); err == nil || !strings.Contains(err.Error(), "-prometheus http://") {
		t.Errorf("without Prometheus: %v, want a hint at -prometheus", err)
	}
	if err := (&cluster.AutoscalingConfig{URLs: []string{"queue.example"}}).Check(); err == nil {
		t.Error("an address without a scheme was accepted")
	}
}

func FuzzScalingPolicy(f *testing.F) {
	f.Add(`{"cooldown": "1m", "check": [{"a": [{"query": "avg_cpu", "group": 1, "schedule": [{"start": "0 9 * * *", "end": "x"}], "strategy": [{"target-value": [{"target": 7e99}]}]}]}]}`)
	f.Add(`{"check": {"strategy": {"threshold": {"lower_bound": 1, "percentage": -50}}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		var p cluster.ScalingPolicy
		if json.Unmarshal([]byte(text), &p.Policy) != nil {
			return
		}
		rules, problems := p.Rules()
		if rules == nil {
			return
		}
		if rules.Interval < time.Second || rules.Cooldown < 0 || len(rules.Checks) == 0 {
			t.Errorf("accepted invalid rules %+v", rules)
		}
		for _, c := range rules.Checks {
			if c.Fault != "" && len(problems) == 0 {
				t.Errorf("fault %q is not reported as a problem", c.Fault)
			}
			c.Hours.Open(time.Unix(1e9, 0))
		}
	})
}
