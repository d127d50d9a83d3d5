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

// File is a text and the name that errors call it by.
type File struct {
	Name string
	Text []byte
}

// Config is a job file and what it may refer to. The zero value of everything but File is fine.
type Config struct {
	File          File
	VariableFiles []File            // values of variables; later files win
	Variables     map[string]string // values of variables as given on a command line; they win over files
	Environ       []string          // "CLUSTER_VAR_x=…" and "NOMAD_VAR_x=…" give values that files win over
	Lenient       bool              // values for variables that are not declared are ignored instead of refused

	// Dirs are where file functions look for relative paths: the first directory that has the file wins.
	// Without any the functions are refused, as they must be on a server.
	Dirs []string
	// Check finds what else there is to warn of in a valid job; nil finds nothing.
	Check func(*cluster.Job) cluster.Problems
	// Random is where uuidv4 takes its bits from; nil refuses the function.
	Random io.Reader
}

// Result is a valid job and what there is to say about it.
type Result struct {
	// Job is complete but for what is the server's to choose: see cluster.DecodeDraft.
	Job *cluster.Job
	// Refused is what the job asks for and must not run without. Servers refuse a job with any.
	Refused Diagnostics
	// Warnings are what is probably not meant, and what the job asks for and does not get.
	Warnings Diagnostics
	// Placed says that the file names the namespace.
	Placed bool

	parser *parser
}

// Where is the file, line and columns at which a place of the job was written, or else the nearest block around it; "" if it is in none. It is for what
// others have to say of the job later.
func (r *Result) Where(at cluster.Path) string {
	for ; at != "" && r.parser != nil; at = at.Parent() {
		list, _, _ := strings.Cut(at.Last(), "[") // whose elements an expression makes
		for _, path := range []cluster.Path{at, at.Parent().Field(list)} {
			if where, ok := r.parser.findRange(path); ok {
				return where.String()
			}
		}
	}
	return ""
}

// Parse reads a job file into a valid job. It touches nothing but the files that file functions name.
//
// The error wraps Diagnostics and has CodeInvalid, or is of CodeTooLarge. Its text is for people: one paragraph for
// each problem, with file, line and the line itself.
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

// Written is the job of a job file as it is written, in the API's JSON: what is left out is not there, and nobody has asked whether the
// job is valid. Its errors are like those of Parse.
func Written(c Config) (json.RawMessage, error) {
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

// err is an error if something is wrong with the file.
func (p *parser) err() error {
	if !p.diags.HasErrors() {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%w", p.diagnostics(p.diags))
}

// parseTree reads a job file as far as it is written: its job block, and the JSON values of what stands there.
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

// parser is the work on one job file.
type parser struct {
	config           Config
	files            map[string][]byte // texts by name, for showing lines
	diags            hcl.Diagnostics
	warnings         hcl.Diagnostics
	unitlessWarnings hcl.Diagnostics               // of the warnings those of durations without a unit
	ranges           map[cluster.Path]hcl.Range    // where the parts of the job were written
	aliases          map[cluster.Path]cluster.Path // parts of the job that were written as others
	budget           int                           // what expressions may still cost
	steps            int                           // syntax nodes that loops have evaluated
	expanded         int                           // blocks made by dynamic blocks
	implicitGroups   []any                         // groups made of tasks that stand directly in the job
	root             *hcl.EvalContext              // var, local and the functions
	review           cluster.Review                // of the job
	secretRuns       map[string]string             // pieces of values that no message may show → where the value is
}

var rootSchema = &hcl.BodySchema{Blocks: []hcl.BlockHeaderSchema{
	{Type: "job", LabelNames: []string{"name"}},
	{Type: "variable", LabelNames: []string{"name"}},
	{Type: "variables"},
	{Type: "locals"},
}}

// parseTopLevel reads the whole file but for what is in its job block, which it gives; what is wrong is in p.diags afterwards.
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

// isAPIJSON reports whether the file is a job as the API has it, and no job file at all.
func (p *parser) isAPIJSON() bool {
	var object struct {
		Job, TaskGroups json.RawMessage
		Lower           json.RawMessage `json:"job"`
	}
	err := json.Unmarshal(p.files[p.config.File.Name], &object)
	return err == nil && object.Lower == nil && (object.Job != nil || object.TaskGroups != nil)
}

// parse reads one file of either syntax; nil if it is no HCL.
func (p *parser) parse(f File) hcl.Body {
	f, problem := decodeFile(f)
	if !bytes.HasSuffix(f.Text, []byte("\n")) { // without which a heredoc has no end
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

// decodeJob walks over the job block. It is what is written there, as JSON has values.
func (p *parser) decodeJob(block *hcl.Block) map[string]any {
	structType := reflect.TypeFor[cluster.Job]()
	for _, path := range []cluster.Path{"", "id", "name"} {
		p.ranges[path] = block.DefRange
	}
	tree := p.decodeStruct(scopedBlock{block, p.root}, structType, "")
	if len(p.implicitGroups) > 0 { // they come before the others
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

// buildJob is the job with all that was left out, and checked.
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

// locate turns a problem of the job into one of the file.
func (p *parser) locate(problem cluster.Problem) *hcl.Diagnostic {
	text := problem.Text
	at := problem.Path
	for {
		if where, ok := p.findRange(at); ok {
			return &hcl.Diagnostic{Severity: hcl.DiagError, Detail: text, Subject: &where}
		}
		text = string(problem.Path) + ": " + problem.Text // the value is a default: name it
		at = at.Parent()
	}
}

// locateAll are problems of the job as those of the file.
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

// scopedBlock is a block and the names that have values in it.
type scopedBlock struct {
	*hcl.Block
	scope *hcl.EvalContext
}
