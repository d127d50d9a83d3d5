package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestReleasedData checks that this version opens the data directory and the backups of a release.
func TestReleasedData(t *testing.T) {
	endToEnd(t)
	forEachRelease(t, "0.1.0", func(t *testing.T, r release) {
		testscript.Run(t, testscript.Params{
			Files: upgradeScripts(t, "data.txt", r), RequireExplicitExec: true, RequireUniqueNames: true,
			Setup: setupWithWebhook, Cmds: releasedDataCommands(),
			Condition: func(name string) (bool, error) {
				version, ok := strings.CutPrefix(name, "since:")
				if !ok {
					return condition(name)
				}
				return r.atLeast(release(version)), nil
			},
		})
	})
}

// TestReleasedProject checks that this version takes over a Compose project that a release deployed.
func TestReleasedProject(t *testing.T) {
	endToEnd(t)
	forEachRelease(t, "0.3.0", func(t *testing.T, r release) {
		runMachines(t, upgradeScripts(t, "project.txt", r))
	})
}

// upgradeScripts writes two copies of a script in testdata/released, and returns their paths. In
// them, @RELEASE@ is the version, and @STOP@ either stops or kills the agent "a".
func upgradeScripts(t *testing.T, name string, r release) []string {
	template, err := os.ReadFile(filepath.Join("testdata/released", name))
	check(t, err)
	var paths []string
	for file, stop := range map[string]string{"stopped.txt": "terminate a", "killed.txt": "crash a both"} {
		path := filepath.Join(t.TempDir(), file)
		script := strings.NewReplacer("@RELEASE@", string(r), "@STOP@", stop).Replace(string(template))
		check(t, os.WriteFile(path, []byte(script), 0o644))
		paths = append(paths, path)
	}
	return paths
}

// setupWithWebhook also serves $WEBHOOK, which requires the bearer token "webhook-token".
func setupWithWebhook(env *testscript.Env) error {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer webhook-token" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	env.Defer(receiver.Close)
	env.Setenv("WEBHOOK", receiver.URL)
	return setup(env)
}

// releasedDataCommands returns the commands of TestScripts, and these:
//
//	launch NAME         like agent, but does not wait: older releases have fewer drivers
//	record PATH…        saves the API's responses, which must not be empty
//	unchanged [FIELD…]  waits until the API returns all saved values, except in these fields
func releasedDataCommands() map[string]func(*testscript.TestScript, bool, []string) {
	all := commands()
	all["launch"], all["record"], all["unchanged"] = cmdLaunch, cmdRecord, cmdUnchanged
	return all
}

func cmdLaunch(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "launch NAME")
	ts.Check(testEnvOf(ts).launch(args[0]))
}

// recordedFile has the saved responses of a script, as a JSON object with their paths as keys.
const recordedFile = "recorded.json"

func readRecorded(ts *testscript.TestScript) (responses map[string]any) {
	ts.Check(decodeExactly(ts.ReadFile(recordedFile), &responses))
	return responses
}

func cmdRecord(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) > 0, "record PATH…")
	responses := map[string]any{}
	if exists(ts.MkAbs(recordedFile)) {
		responses = readRecorded(ts)
	}
	for _, path := range args {
		response, err := queryJSON(testEnvOf(ts), path)
		ts.Check(err)
		if isEmptyJSON(response) {
			ts.Fatalf("the response for %s is empty", path)
		}
		responses[path] = response
	}
	text, err := json.Marshal(responses)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(recordedFile), text, 0o600))
}

func cmdUnchanged(ts *testscript.TestScript, neg bool, ignored []string) {
	usage(ts, !neg, "unchanged [FIELD…]")
	env, pending := testEnvOf(ts), readRecorded(ts)
	var report []string
	err := env.wait("the recorded responses", func() bool {
		report = nil
		maps.DeleteFunc(pending, func(path string, want any) bool {
			got, err := queryJSON(env, path)
			if err != nil {
				report = append(report, err.Error())
				return false
			}
			lost := lostValues(path, want, got, ignored)
			report = append(report, lost...)
			return len(lost) == 0
		})
		return len(pending) == 0
	})
	if err != nil {
		slices.Sort(report)
		ts.Fatalf("%v:\n%s", err, strings.Join(report, "\n"))
	}
}

// queryJSON returns the decoded response of the current agent.
func queryJSON(e *testEnv, path string) (value any, err error) {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", e.socket(e.currentAgent))
	}
	client := http.Client{Timeout: waitTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	response, err := client.Get("http://localhost" + path)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("query %s: %s: %s", path, response.Status, body)
	}
	err = decodeExactly(string(body), &value)
	return value, err
}

// decodeExactly decodes JSON without rounding large numbers, such as times in nanoseconds.
func decodeExactly(text string, value any) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(value)
}

// lostValues describes each value in the decoded JSON want that is missing or different in got.
// Objects may gain fields, and all empty values are equal.
func lostValues(path string, want, got any, ignored []string) (lost []string) {
	if isEmptyJSON(want) && isEmptyJSON(got) {
		return nil
	}
	switch want := want.(type) {
	case map[string]any:
		object, _ := got.(map[string]any)
		for field, value := range want {
			if !slices.Contains(ignored, field) {
				lost = append(lost, lostValues(path+"."+field, value, object[field], ignored)...)
			}
		}
	case []any:
		list, _ := got.([]any)
		if len(list) != len(want) {
			return []string{fmt.Sprintf("%s: got %d elements, want %d", path, len(list), len(want))}
		}
		for i := range want {
			lost = append(lost, lostValues(fmt.Sprintf("%s[%d]", path, i), want[i], list[i], ignored)...)
		}
	default:
		if got != want {
			return []string{fmt.Sprintf("%s: got %v, want %v", path, got, want)}
		}
	}
	return lost
}

func isEmptyJSON(value any) bool {
	switch value := value.(type) {
	case map[string]any:
		return len(value) == 0
	case []any:
		return len(value) == 0
	}
	return value == nil || value == ""
}
