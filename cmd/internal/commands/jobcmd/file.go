// This file reads a job file from a path, a URL or standard input.

package jobcmd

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
	"strings"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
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
func checkInputs(c *cli.Context, name string) error {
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
func readJobFile(c *cli.Context, name string) (jobFile, error) {
	if err := checkInputs(c, name); err != nil {
		return jobFile{}, err
	}
	text, shown, err := readSource(c, name)
	if err != nil {
		return jobFile{}, fmt.Errorf("read job file: %w", err)
	}
	if isComposeFile(c, name, text) {
		return jobFile{}, newComposeFileError(c, name, text)
	}
	// Problems with driver options are only warnings here. The servers decide whether to reject the
	// job, because they know the nodes' versions.
	file := jobFile{check: func(job *cluster.Job) cluster.Problems { return agent.CheckTasks(job, c.App.Drivers).All() }}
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
			job.Namespace = c.Namespace(job.Namespace)
		}
	}
	if job.Namespace == cluster.AllNamespaces {
		return jobFile{}, fmt.Errorf("read job file %s: a job belongs to one namespace: specify it with -namespace", shown)
	}
	return file, nil
}

// readSource reads a job file from a path, standard input or an HTTP(S) URL.
func readSource(c *cli.Context, name string) (text []byte, shown string, err error) {
	if cli.IsURL(name) {
		text, err := fetchURL(c.Ctx(), name)
		return text, redactURL(name), err
	}
	return cli.ReadPrefix(c, name, cluster.MaxJobSize+1) // the parser reports the limit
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
		return nil, fmt.Errorf("fetch %s: unexpected response %q", cli.TruncateInput(redactURL(address)), resp.Status)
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
	f.refused, f.warnings = lists.Strings(refused), lists.Strings(slices.Concat(job.Warnings(), cluster.UnknownFields(text), f.check(job)))
	return job.Validate().Err()
}

func (f *jobFile) readHCL(c *cli.Context, name string, text []byte) error {
	dir := "."
	if name != "<stdin>" && !cli.IsURL(name) {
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
			return fmt.Errorf("read flag -var %q: expected NAME=VALUE", cli.TruncateInput(v))
		}
		config.Variables[key] = value
	}
	for _, path := range c.StringSlice("var-file") {
		values, shown, err := cli.ReadFile(c, path)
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
	f.job, f.refused, f.warnings = result.Job, lists.Strings(result.Refused), lists.Strings(result.Warnings)
	return nil
}
