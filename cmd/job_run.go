// This file implements `cluster job run` and `validate`, and reads job files.

package cmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// jobFileFlags returns the flags that control how a job file is parsed.
func jobFileFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "var", KeepSpace: true, Usage: "set variable `NAME=VALUE` (repeatable); other local users can see it, so pass secrets with -var-file or CLUSTER_VAR_NAME"},
		&cli.StringSliceFlag{Name: "var-file", KeepSpace: true, Usage: "read variables from `FILE|-` (repeatable; later files take precedence)"},
		&cli.BoolFlag{Name: "json", Usage: "parse the job file as API JSON"},
		&cli.BoolFlag{Name: "hcl2-strict", Value: true, Usage: "reject values for variables that the file does not declare (default: true)"},
	}
}

func (app *application) jobRun(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "submit a job and monitor it until it is healthy, complete or failed", args: "FILE|URL|-", minArgs: 1, maxArgs: 1,
		long: "The command monitors a service job until its deployment succeeds, a batch job until it\n" +
			"completes, and a system job until it runs on every eligible node. A Compose file is deployed as\n" +
			"by `cluster compose up`.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the job continues).",
		example: "cluster job run web.hcl\ncluster job run -var count=3 -detach web.hcl\ncluster job run -check-index 42 web.hcl\ncluster job run -create-volumes db.hcl\ncluster job run -var-file - web.hcl < secrets.hcl",
		flags: append(jobFileFlags(), detachFlag(), verboseFlag(),
			&cli.StringFlag{Name: "check-index", Usage: "submit only if the job's modify index is `N`; 0 means that the job must not exist"},
			&cli.BoolFlag{Name: "output", Usage: "print the job as JSON without submitting it"},
			&cli.BoolFlag{Name: "create-volumes", Usage: "create and report missing volumes; otherwise the job waits for them"},
			&cli.BoolFlag{Name: "preserve-counts", Usage: "keep the counts of existing groups; =false also resets autoscaled counts"},
			&cli.BoolFlag{Name: "preserve-resources", Usage: "keep the resources of existing tasks"},
			policyOverrideFlag(),
			&cli.StringFlag{Name: "eval-priority", Usage: "evaluation priority `N`, from 1 to 100 (default: the job's priority)"}),
		run: runJob,
	})
}

func runJob(c *cmdContext) error {
	file, err := readJobFile(c, c.Args().First())
	if project, ok := errors.AsType[composeFileError](err); ok {
		_, err = c.composeUp(project.options, false)
		return err
	}
	if err != nil {
		return err
	}
	if c.Bool("output") {
		c.out.warnJob(append(file.refused, file.warnings...))
		return c.out.JSON(map[string]any{"Job": file.job})
	}
	if len(file.refused) > 0 {
		return cluster.Errorf(cluster.CodeRejected, "%s", strings.Join(file.refused, "\n"))
	}
	options := api.RegisterOptions{Submission: file.submission, PreserveCounts: c.Bool("preserve-counts"), ResetCounts: c.IsSet("preserve-counts") && !c.Bool("preserve-counts"), PreserveResources: c.Bool("preserve-resources")}
	c.warnPolicyOverride()
	if options.CheckIndex, err = c.checkIndex(); err != nil {
		return err
	}
	if options.EvalPriority, err = c.evalPriority(); err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	if c.Bool("create-volumes") {
		// Create no volumes for a job that the servers would reject. RegisterJob reports why.
		if plan, err := client.PlanJob(c.ctx(), file.job, false); err == nil && (options.CheckIndex == nil || *options.CheckIndex == plan.JobModifyIndex) {
			if err := c.createVolumes(client, file.job); err != nil {
				return err
			}
		}
	}
	resp, err := client.RegisterJob(c.ctx(), file.job, options)
	if err != nil {
		if cluster.CodeOf(err) == cluster.CodeRejected {
			c.out.warnJob(file.warnings) // they have the line numbers of possible causes
			if _, _, missing := client.Namespace(c.ctx(), file.job.Namespace, api.Query{}); cluster.CodeOf(missing) == cluster.CodeNotFound {
				return fmt.Errorf("%w: create it with `cluster namespace apply %s`", err, shellQuote(file.job.Namespace))
			}
		}
		return explainIndexMismatch(err, "cluster job plan "+shellQuote(c.Args().First()))
	}
	c.out.warnJob(file.mergeWarnings(resp.Warnings))
	if file.job.Stop {
		c.out.Warn("the job is stopped (its JSON has \"Stop\": true), so nothing runs: start it with `%s`", c.jobCommand("start", file.job.Key()))
	}
	if file.job.IsTemplate() {
		c.printRegistered(file.job)
		return nil
	}
	if c.Bool("detach") {
		c.out.Line("Job registration successful\nEvaluation ID: %s", resp.EvalID)
		c.noteIfUnchanged(client, file.job.Key(), resp.EvalID)
		return nil
	}
	job, _, err := client.Job(c.ctx(), file.job.ID, api.Query{Namespace: file.job.Namespace})
	switch {
	case cluster.CodeOf(err) == cluster.CodeForbidden:
		return c.reportMonitorDenied(monitor.Target{Job: file.job, EvalID: resp.EvalID}, err)
	case err != nil:
		return fmt.Errorf("monitor job %q: %w; the operation continues: see `%s`", file.job.ID, err, c.jobCommand("status", file.job.Key()))
	}
	goal := monitor.UntilPlaced
	if job.Stop {
		goal = monitor.UntilStopped
	}
	if err := c.monitorJob(client, monitor.Target{Job: job, EvalID: resp.EvalID, Until: goal, FullIDs: c.Bool("verbose")}); err != nil {
		return err
	}
	for _, text := range job.ScalingFaults() { // repeat the warning: it has scrolled away, and the job looks healthy
		c.out.Warn("%s", text)
	}
	return nil
}

// noteIfUnchanged notes, for -detach, that a change starts nothing because the job has already
// finished and is unchanged. It prints nothing if the caller may not read the job.
func (c *cmdContext) noteIfUnchanged(client *api.Client, key cluster.JobKey, eval cluster.ID) {
	job, _, err := client.Job(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil || !job.IsBatch() || job.Stop || c.Bool("force-reschedule") {
		return
	}
	s, err := monitor.Fetch(c.ctx(), client, monitor.Target{Job: job, EvalID: eval})
	if err == nil && s.IsUnchanged() {
		c.out.Line("Nothing was started: job %q has already finished and is unchanged: %s", job.ID, c.restartHint(key))
	}
}

// checkIndex returns the value of -check-index, or nil if the flag is not set. An empty value, as
// from an unset shell variable, is an error, because it would disable the check.
func (c *cmdContext) checkIndex() (*uint64, error) {
	if !c.IsSet("check-index") {
		return nil, nil
	}
	index, err := strconv.ParseUint(c.String("check-index"), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("read flag -check-index %q: expected a number, the job's modify index", truncateInput(c.String("check-index")))
	}
	return &index, nil
}

// explainIndexMismatch adds to a modify index conflict the command that shows the current job.
func explainIndexMismatch(err error, command string) error {
	if err != nil && strings.Contains(err.Error(), "Enforcing job modify index") {
		return fmt.Errorf("%w; run `%s` to compare with the current job", err, command)
	}
	return err
}

// evalPriority returns the value of -eval-priority, or 0 for the job's own priority.
func (c *cmdContext) evalPriority() (int, error) {
	text := c.String("eval-priority")
	if text == "" {
		return 0, nil
	}
	priority, err := strconv.Atoi(text)
	if err != nil || priority < 1 || priority > 100 {
		return 0, fmt.Errorf("read flag -eval-priority %q: expected a number from 1 to 100", truncateInput(text))
	}
	return priority, nil
}

// policyOverrideFlag exists for scripts written for Nomad's Sentinel policies.
func policyOverrideFlag() cli.Flag {
	return &cli.BoolFlag{Name: "policy-override", Usage: "accepted for compatibility; Sentinel policies are not supported"}
}

// warnPolicyOverride warns that -policy-override has no effect, if it is set.
func (c *cmdContext) warnPolicyOverride() {
	if c.Bool("policy-override") {
		c.out.Warn("-policy-override has no effect: Sentinel policies are not supported")
	}
}

func (app *application) jobValidate(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "validate a job file locally and, if an agent is reachable, against the cluster", args: "FILE|URL|-", minArgs: 1, maxArgs: 1,
		example: "cluster job validate web.hcl", flags: jobFileFlags(),
		run: func(c *cmdContext) error {
			file, err := readJobFile(c, c.Args().First())
			if project, ok := errors.AsType[composeFileError](err); ok {
				return c.validateComposeFile(project.options)
			}
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			resp, err := client.ValidateJob(c.ctx(), file.job)
			if err == nil {
				c.out.warnJob(append(file.refused, file.mergeWarnings(resp.Warnings)...))
			} else {
				c.out.warnJob(append(file.refused, file.warnings...))
			}
			if unreachable, ok := errors.AsType[*unreachableError](c.explainError(err)); ok {
				c.out.Line("Job validation successful (local checks only: cannot reach an agent at %s)", unreachable.address)
				c.out.runRefusal(file, 0)
				return nil
			}
			if err != nil {
				return err
			}
			if problems := resp.ValidationErrors; len(problems) > 0 || resp.Error != "" {
				if len(problems) == 0 { // Error has the same content as the list
					problems = []string{resp.Error}
				}
				return cluster.Errorf(cluster.CodeInvalid, "validate job %q: %s", file.job.ID, strings.TrimSpace(strings.Join(problems, "\n")))
			}
			c.out.Line("Job validation successful")
			c.out.runRefusal(file, resp.Refused)
			return nil
		},
	})
}

// runRefusal explains that `job run` would refuse a valid job. The warnings must already be
// printed, with the blocking ones first. refused is the number of blocking warnings that the server
// counted.
func (o *output) runRefusal(file jobFile, refused int) {
	switch n := len(file.refused); n {
	case 0:
	case 1:
		o.Line("`cluster job run` refuses this job because of the first warning: the job must not run without that feature.")
	default:
		o.Line("`cluster job run` refuses this job because of the first %d warnings: the job must not run without those features.", n)
	}
	if refused > len(file.refused) {
		o.Line("`cluster job run` refuses this job: the warnings that name a driver explain why it would not start a task.")
	}
}

// jobFile is a parsed job and its source text.
type jobFile struct {
	job          *cluster.Job
	submission   *api.JobSubmission
	hasNamespace bool // the file sets the namespace
	// unsupported features that the job must not run without, with locations
	refused  []string
	warnings []string                            // other warnings, with locations
	check    func(*cluster.Job) cluster.Problems // validates the tasks against this binary's drivers
	// returns the file and line of a path in the job, or ""; nil for JSON
	locate func(cluster.Path) string
}

// mergeWarnings returns the file's warnings, followed by the server's additional warnings with
// their locations in the file.
func (f jobFile) mergeWarnings(server string) []string {
	all := f.warnings
	refused, _ := f.job.CheckSupported()
	here := strings.Split(slices.Concat(refused, cluster.Problems{{Text: cluster.RefusalNote}}, f.job.Warnings(), f.check(f.job)).Lines(), "\n")
	for line := range strings.Lines(server) {
		if line = strings.TrimRight(line, "\n"); line != "" && !slices.Contains(here, line) {
			all = append(all, f.withLocation(line))
		}
	}
	return all
}

// withLocation prefixes a server's warning with the file and line that it refers to.
func (f jobFile) withLocation(warning string) string {
	if f.locate == nil {
		return warning
	}
	if where := f.locate(cluster.PathOf(warning)); where != "" {
		return where + ": " + warning
	}
	return warning
}

// checkInputs rejects combinations of job file flags that cannot work.
func checkInputs(c *cmdContext, name string) error {
	files := append(c.StringSlice("var-file"), name)
	if c.Bool("json") && len(files)+len(c.StringSlice("var")) > 1 {
		return errors.New("read job file: API JSON has no variables: -json cannot be combined with -var or -var-file")
	}
	if i := slices.Index(files, "-"); i >= 0 && slices.Contains(files[i+1:], "-") {
		return errors.New("read job file: standard input (-) can be used only once")
	}
	return nil
}

// readJobFile reads a job file according to jobFileFlags. A namespace in the file takes precedence
// over the selected one, except that -namespace overrides an explicit "default".
func readJobFile(c *cmdContext, name string) (jobFile, error) {
	if err := checkInputs(c, name); err != nil {
		return jobFile{}, err
	}
	text, shown, err := readSource(c, name)
	if err != nil {
		return jobFile{}, fmt.Errorf("read job file: %w", err)
	}
	if c.isComposeFile(name, text) {
		return jobFile{}, c.newComposeFileError(name, text)
	}
	file := jobFile{check: c.app.checkDriverConfigs}
	if c.Bool("json") {
		err = file.readJSON(shown, text)
	} else {
		err = file.readHCL(c, shown, text)
	}
	if err != nil {
		return jobFile{}, err
	}
	job := file.job
	if job.Namespace == cluster.DefaultNamespace {
		job.Namespace = cmp.Or(c.String("namespace"), job.Namespace)
		if !file.hasNamespace {
			job.Namespace = c.namespace(job.Namespace)
		}
	}
	if job.Namespace == cluster.AllNamespaces {
		return jobFile{}, fmt.Errorf("read job file %s: a job belongs to one namespace: specify it with -namespace", shown)
	}
	return file, nil
}

// readSource reads a job file from a path, standard input or an HTTP(S) URL.
func readSource(c *cmdContext, name string) (text []byte, shown string, err error) {
	if isURL(name) {
		text, err := fetchURL(c.ctx(), name)
		return text, redactURL(name), err
	}
	return readPrefix(c, name, cluster.MaxJobSize+1) // the parser reports the limit
}

func isURL(name string) bool {
	return strings.HasPrefix(name, "https://") || strings.HasPrefix(name, "http://")
}

// redactURL returns the URL without its password, for messages.
func redactURL(address string) string {
	if u, err := url.Parse(address); err == nil {
		return u.Redacted()
	}
	return "the URL"
}

// fetchURL downloads a job file.
func fetchURL(ctx context.Context, address string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("fetch %s: unexpected response %q", truncateInput(redactURL(address)), resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, cluster.MaxJobSize+1))
}

// readJSON parses a JSON job, which can be wrapped in a Job field as in API requests.
func (f *jobFile) readJSON(name string, text []byte) error {
	if err := cluster.CheckJobSize("job", len(text)); err != nil {
		return err
	}
	text, err := cluster.Text(text)
	if err != nil {
		return fmt.Errorf("read job file %s: %w", name, err)
	}
	f.submission = &api.JobSubmission{Source: string(text), Format: "json"}
	var wrapper struct{ Job json.RawMessage }
	if err := json.Unmarshal(text, &wrapper); err == nil && len(bytes.TrimSpace(wrapper.Job)) > 0 {
		text = wrapper.Job
	}
	var written struct{ Namespace string }
	_ = json.Unmarshal(text, &written) // DecodeDraft reports any error
	f.hasNamespace = written.Namespace != ""
	job, err := cluster.DecodeDraft(text)
	if err != nil {
		if jobspec.Kind(text) == jobspec.KindJob && !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
			return fmt.Errorf("read job file %s: the file is HCL, not API JSON: omit -json", name)
		}
		return err
	}
	f.job = job
	refused, _ := job.CheckSupported()
	f.refused, f.warnings = toStrings(refused), toStrings(slices.Concat(job.Warnings(), cluster.UnknownFields(text), f.check(job)))
	return job.Validate().Err()
}

// toStrings returns the String of each element.
func toStrings[T fmt.Stringer](list []T) []string {
	all := make([]string, len(list))
	for i, one := range list {
		all[i] = one.String()
	}
	return all
}

func (f *jobFile) readHCL(c *cmdContext, name string, text []byte) error {
	dir := "."
	if name != "<stdin>" && !isURL(name) {
		dir = filepath.Dir(name)
	}
	config := jobspec.Config{
		File:      jobspec.File{Name: name, Text: text},
		Variables: map[string]string{},
		Environ:   os.Environ(),
		Lenient:   !c.Bool("hcl2-strict"),
		Dirs:      []string{dir, "."},
		Check:     f.check,
		Random:    rand.Reader,
	}
	for _, v := range c.StringSlice("var") {
		key, value, found := strings.Cut(v, "=")
		if !found || key == "" {
			return fmt.Errorf("read flag -var %q: expected NAME=VALUE", truncateInput(v))
		}
		config.Variables[key] = value
	}
	for _, path := range c.StringSlice("var-file") {
		values, shown, err := readFile(c, path)
		if err != nil {
			return fmt.Errorf("read variables: %w", err)
		}
		config.VariableFiles = append(config.VariableFiles, jobspec.File{Name: shown, Text: values})
	}
	result, err := jobspec.Parse(config)
	if err != nil {
		return err
	}
	text, err = cluster.Text(text)
	if err != nil {
		return err
	}
	f.submission = &api.JobSubmission{Source: string(text), Format: "hcl2", VariableFlags: usedVariables(config)}
	if len(config.VariableFiles) > 0 {
		f.submission.Variables = jobspec.MergeVariableFiles(config.VariableFiles)
	}
	f.hasNamespace, f.locate = result.Placed, result.Where
	f.job, f.refused, f.warnings = result.Job, toStrings(result.Refused), toStrings(result.Warnings)
	return nil
}
