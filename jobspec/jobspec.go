// This file implements Parse, from a job file to a validated job.

package jobspec

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	hcljson "github.com/hashicorp/hcl/v2/json"

	"github.com/cluster/cluster/cluster"
)

// File is a file's content and its name for error messages.
type File struct {
	Name string
	Text []byte
}

// Config is a job file and its inputs. Only File is required.
type Config struct {
	File          File
	VariableFiles []File            // later files take precedence
	Variables     map[string]string // values from the command line, which override the files
	Environ       []string          // "CLUSTER_VAR_x=…" and "NOMAD_VAR_x=…" set values, which the files override
	Lenient       bool              // values for undeclared variables are not errors

	// Dirs are the directories in which file functions look up relative paths, in order. If it is
	// empty, those functions fail, as they must on a server.
	Dirs []string
	// Check returns additional warnings for a valid job. It may be nil.
	Check func(*cluster.Job) cluster.Problems
	// Random is the source of randomness for uuidv4. If it is nil, uuidv4 and bcrypt fail.
	Random io.Reader
}

// Result is a valid job and its diagnostics.
type Result struct {
	// Job is complete, except for the defaults that the server chooses; see cluster.DecodeDraft.
	Job *cluster.Job
	// Refused lists the unsupported features that the job must not run without. Servers reject a
	// job that has any.
	Refused Diagnostics
	// Warnings lists probable mistakes, and settings that have no effect.
	Warnings Diagnostics
	// Placed reports whether the file sets the namespace.
	Placed bool

	parser *parser
}

// Where returns the file, line and columns of a path in the job, or else of the nearest enclosing
// block. It returns "" if there is none. Callers use it to locate problems that are found later, as
// by a server.
func (r *Result) Where(at cluster.Path) string {
	for ; at != "" && r.parser != nil; at = at.Parent() {
		list, _, _ := strings.Cut(at.Last(), "[") // the list's elements may come from an expression
		for _, path := range []cluster.Path{at, at.Parent().Field(list)} {
			if where, ok := r.parser.findRange(path); ok {
				return where.String()
			}
		}
	}
	return ""
}

// Parse parses a job file into a valid job. It accesses only the files that file functions name.
//
// The error wraps Diagnostics and has CodeInvalid, or has CodeTooLarge. Its text is meant for
// users: one paragraph per problem, with the location and the source line.
func Parse(c Config) (*Result, error) {
	p, block, tree, err := parseTree(c)
	if err != nil {
		return nil, err
	}
	job := p.buildJob(block, tree)
	if err := p.err(); err != nil {
		return nil, err
	}
	warnings := p.review.Warnings
	if c.Check != nil {
		warnings = slices.Concat(warnings, c.Check(job))
	}
	for _, problem := range warnings {
		p.warnings = append(p.warnings, p.locate(problem))
	}
	namespace, _ := tree["Namespace"].(string)
	return &Result{Job: job, Refused: p.locateAll(p.review.Refused), Warnings: p.diagnostics(p.warnings), Placed: namespace != "", parser: p}, nil
}

// ParseRaw returns the job as written in the file, in the API's JSON. It applies no defaults and
// does not validate the job. Errors are like those of Parse.
func ParseRaw(c Config) (json.RawMessage, error) {
	p, block, tree, err := parseTree(c)
	if err != nil {
		return nil, err
	}
	if _, written := tree["Name"]; !written {
		tree["Name"] = block.Labels[0]
	}
	job := p.marshal(block, tree)
	return job, p.err()
}

// err returns the recorded diagnostics as an error, or nil if there are none.
func (p *parser) err() error {
	if !p.diags.HasErrors() {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%w", p.diagnostics(p.diags))
}

// parseTree parses a job file, and returns its job block and that block's content as JSON values,
// without defaults.
func parseTree(c Config) (*parser, *hcl.Block, map[string]any, error) {
	for _, f := range slices.Concat([]File{c.File}, c.VariableFiles) {
		if err := cluster.CheckJobSize(f.Name, len(f.Text)); err != nil {
			return nil, nil, nil, err
		}
	}
	p := &parser{
		config:     c,
		files:      map[string][]byte{c.File.Name: c.File.Text},
		ranges:     map[cluster.Path]hcl.Range{},
		aliases:    map[cluster.Path]cluster.Path{},
		budget:     maxWork,
		secretRuns: map[string]string{},
	}
	var tree map[string]any
	block := p.parseTopLevel()
	if block != nil {
		tree = p.decodeJob(block)
	}
	return p, block, tree, p.err()
}

// parser holds the state of parsing one job file.
type parser struct {
	config           Config
	files            map[string][]byte // content by name, for source lines
	diags            hcl.Diagnostics
	warnings         hcl.Diagnostics
	unitlessWarnings hcl.Diagnostics               // the warnings about durations without a unit
	ranges           map[cluster.Path]hcl.Range    // source ranges of the job's parts
	aliases          map[cluster.Path]cluster.Path // maps paths in the completed job to the paths as written
	budget           int                           // remaining evaluation budget
	steps            int                           // syntax nodes that loops have evaluated
	expanded         int                           // blocks generated by dynamic blocks
	implicitGroups   []any                         // groups created for tasks directly in the job block
	root             *hcl.EvalContext              // var, local and the functions
	review           cluster.ValidationResult      // the result of validating the job
	secretRuns       map[string]string             // maps substrings of environment values to their variable
}

var rootSchema = &hcl.BodySchema{Blocks: []hcl.BlockHeaderSchema{
	{Type: "job", LabelNames: []string{"name"}},
	{Type: "variable", LabelNames: []string{"name"}},
	{Type: "variables"},
	{Type: "locals"},
}}

// parseTopLevel evaluates variables and locals and returns the job block. On error it returns nil
// and records diagnostics.
func (p *parser) parseTopLevel() *hcl.Block {
	body := p.parse(p.config.File)
	if body == nil {
		return nil
	}
	content, diags := body.Content(rootSchema)
	if diags.HasErrors() {
		if text := wrongKindMessage(p.files[p.config.File.Name], KindJob); text != "" {
			p.addError(hcl.Range{Filename: p.config.File.Name, Start: hcl.InitialPos, End: hcl.InitialPos}, "", text)
			return nil
		}
		p.addPlacementHints(diags, nil)
	}
	if diags.HasErrors() && p.isAPIJSON() {
		p.addError(body.MissingItemRange(), "Not a job file", "This is a job in the API's JSON format, as printed by `job inspect` and `job run -output`: pass -json to read it.")
		return nil
	}
	p.diags = append(p.diags, diags...)
	blocks := content.Blocks.ByType()
	p.root = newScope()
	p.evalVariables(blocks["variable"], blocks["variables"])
	if p.diags.HasErrors() {
		return nil
	}
	p.evalLocals(blocks["locals"])
	jobs := blocks["job"]
	switch {
	case len(jobs) == 0:
		p.addError(body.MissingItemRange(), "Missing job block", `A "job" block is required: job "name" { … }.`)
	case len(jobs) > 1:
		p.addError(jobs[1].DefRange, "Duplicate job block", `Only one block of type "job" is allowed. Previous definition was at `+jobs[0].DefRange.String()+".")
	}
	if p.diags.HasErrors() {
		return nil
	}
	return jobs[0]
}

// isAPIJSON reports whether the file is a job in the API's JSON format rather than a job file.
func (p *parser) isAPIJSON() bool {
	var object struct {
		Job, TaskGroups json.RawMessage
		Lower           json.RawMessage `json:"job"`
	}
	err := json.Unmarshal(p.files[p.config.File.Name], &object)
	return err == nil && object.Lower == nil && (object.Job != nil || object.TaskGroups != nil)
}

// parse parses one file in either syntax. It returns nil if the file is not valid HCL.
func (p *parser) parse(f File) hcl.Body {
	f, problem := decodeFile(f)
	if !bytes.HasSuffix(f.Text, []byte("\n")) { // a heredoc needs a final newline
		f.Text = append(slices.Clip(f.Text), '\n')
	}
	p.files[f.Name] = f.Text
	if problem != nil {
		p.diags = append(p.diags, problem)
		return nil
	}
	var file *hcl.File
	var diags hcl.Diagnostics
	if bytes.HasPrefix(bytes.TrimSpace(f.Text), []byte("{")) {
		if problem := checkJSONNesting(f); problem != nil {
			p.diags = append(p.diags, problem)
			return nil
		}
		if file, diags = hcljson.Parse(f.Text, f.Name); !diags.HasErrors() {
			if problem := checkJSONNumbers(f); problem != nil {
				diags = append(diags, problem)
			}
		}
	} else {
		if problem := checkNesting(f, hclsyntax.LexConfig); problem != nil {
			p.diags = append(p.diags, problem)
			return nil
		}
		file, diags = parseConfig(f.Text, f.Name)
		diags = explainSyntaxErrors(f, diags)
	}
	if diags.HasErrors() {
		wanted := KindJob
		if f.Name != p.config.File.Name {
			wanted = kindValues
		}
		if text := wrongKindMessage(f.Text, wanted); text != "" {
			p.addError(hcl.Range{Filename: f.Name, Start: hcl.InitialPos, End: hcl.InitialPos}, "", text)
			return nil
		}
	}
	p.diags = append(p.diags, diags...)
	if file == nil || diags.HasErrors() {
		return nil
	}
	return file.Body
}

// decodeJob converts the job block to JSON values.
func (p *parser) decodeJob(block *hcl.Block) map[string]any {
	structType := reflect.TypeFor[cluster.Job]()
	for _, path := range []cluster.Path{"", "id", "name"} {
		p.ranges[path] = block.DefRange
	}
	tree := p.decodeStruct(scopedBlock{block, p.root}, structType, "")
	if len(p.implicitGroups) > 0 { // they precede the explicit groups
		groups, _ := tree["TaskGroups"].([]any)
		tree["TaskGroups"] = slices.Concat(p.implicitGroups, groups)
	}
	groups, _ := tree["TaskGroups"].([]any)
	var tasks []any
	for _, group := range groups {
		inner, _ := group.(map[string]any)["Tasks"].([]any)
		tasks = append(tasks, inner...)
	}
	applyInherited(tree, tasks)
	p.warnID(tree, block)
	if _, written := tree["ID"]; !written {
		tree["ID"] = block.Labels[0]
	}
	if _, written := tree["Name"]; !written && tree["ID"] != block.Labels[0] {
		tree["Name"] = block.Labels[0]
	}
	return tree
}

func (p *parser) marshal(block *hcl.Block, tree map[string]any) json.RawMessage {
	raw, err := json.Marshal(tree)
	if err != nil {
		p.addError(block.DefRange, "Invalid job", "The job cannot be encoded as JSON: "+err.Error()+".")
	}
	return raw
}

// buildJob applies defaults to the decoded job and validates it.
func (p *parser) buildJob(block *hcl.Block, tree map[string]any) *cluster.Job {
	raw := p.marshal(block, tree)
	if raw == nil {
		return nil
	}
	job, err := cluster.DecodeDraft(raw)
	if err == nil {
		p.review = job.Review()
		err = p.review.Problems.Err()
	}
	if problems, ok := errors.AsType[cluster.Problems](err); ok {
		p.diags = append(p.diags, p.unitlessWarnings...)
		for _, problem := range problems {
			p.diags = append(p.diags, p.locate(problem))
		}
	} else if err != nil {
		p.addError(block.DefRange, "Invalid job", err.Error())
	}
	return job
}

// locate converts a problem in the job to a diagnostic with a source range.
func (p *parser) locate(problem cluster.Problem) *hcl.Diagnostic {
	text := problem.Text
	at := problem.Path
	for {
		if where, ok := p.findRange(at); ok {
			return &hcl.Diagnostic{Severity: hcl.DiagError, Detail: text, Subject: &where}
		}
		text = string(problem.Path) + ": " + problem.Text // the value is a default, so name its path
		at = at.Parent()
	}
}

// locateAll converts problems in the job to diagnostics.
func (p *parser) locateAll(problems cluster.Problems) Diagnostics {
	var diags hcl.Diagnostics
	for _, problem := range problems {
		diags = append(diags, p.locate(problem))
	}
	return p.diagnostics(diags)
}

func (p *parser) addError(at hcl.Range, summary, detail string) {
	p.diags = append(p.diags, &hcl.Diagnostic{Severity: hcl.DiagError, Summary: summary, Detail: detail, Subject: &at})
}

// scopedBlock is a block and the scope in which it is evaluated.
type scopedBlock struct {
	*hcl.Block
	scope *hcl.EvalContext
}
