// This file resolves build arguments, base images and the references between stages.

package dockerfile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"

	"github.com/cluster/cluster/internal/lists"
)

// Resolver returns the configuration of an image. The planner does not modify it.
type Resolver func(image Source) (*Image, error)

// NewPlan plans a build. Its errors are of type [*Error].
func NewPlan(o Options, resolve Resolver) (*Plan, error) {
	p, target, err := newPlanner(o, resolve)
	if err != nil {
		return nil, err
	}
	return p.finish(target)
}

// Check plans a build without its base images, so the plan lacks their variables and ONBUILD
// triggers. An instruction that fails for lack of such a variable is left out. Stages may be for any
// platform. If allStages is true, the stages that the target does not need are checked too.
func Check(o Options, allStages bool) (*Plan, error) {
	p, target, err := newPlanner(o, nil)
	if err != nil {
		return nil, err
	}
	plan, err := p.finish(target)
	for i := 0; i < len(p.stages) && allStages && err == nil; i++ {
		_, err = p.stage(i)
	}
	return plan, err
}

// planner holds the state of planning one build.
type planner struct {
	Options
	expander
	file    *parsedFile
	resolve Resolver // nil in a check
	globals variables

	stages       []*stagePlanner // by position in the file; nil until needed
	plan         Plan
	instructions int
	usedArgs     map[string]bool
}

func newPlanner(o Options, resolve Resolver) (_ *planner, target int, err error) {
	o.Name = cmp.Or(o.Name, "Dockerfile")
	file, err := parse(o.Name, o.Dockerfile)
	if err != nil {
		return nil, 0, err
	}
	p := &planner{Options: o, expander: expander{escape: file.escape}, file: file, resolve: resolve,
		stages: make([]*stagePlanner, len(file.stages)), usedArgs: map[string]bool{}}
	target = len(file.stages) - 1
	if o.Target != "" {
		if target = p.findStage(o.Target, len(file.stages)); target < 0 {
			return nil, 0, p.errorAt(0, fmt.Errorf("target stage %.100q does not exist: %s", o.Target, p.stageNames()))
		}
	}
	return p, target, p.setGlobals(cmp.Or(file.stages[target].Name, "default"))
}

func (p *planner) finish(target int) (*Plan, error) {
	s, err := p.stage(target)
	if err != nil {
		return nil, err
	}
	for key, value := range p.Labels {
		s.setLabel(key, value)
	}
	p.warnOfUnusedArgs()
	plan := p.plan
	return &plan, nil
}

// errorAt locates err at a line, unless it already has a location.
func (p *planner) errorAt(line int, err error) error {
	if _, located := errors.AsType[*Error](err); located || err == nil {
		return err
	}
	return &Error{p.Name, line, err}
}

// setGlobals evaluates the predefined arguments and those before the first FROM.
func (p *planner) setGlobals(target string) error {
	predefine := func(name, value string) {
		if given, ok := p.BuildArgs[name]; ok {
			value, p.usedArgs[name] = given, true
		}
		p.globals = p.globals.with(name, value)
	}
	for _, prefix := range []string{"BUILD", "TARGET"} {
		predefine(prefix+"PLATFORM", platforms.Format(p.Platform))
		predefine(prefix+"OS", p.Platform.OS)
		predefine(prefix+"OSVERSION", "")
		predefine(prefix+"ARCH", p.Platform.Architecture)
		predefine(prefix+"VARIANT", p.Platform.Variant)
	}
	predefine("TARGETSTAGE", target)
	for _, command := range p.file.globalArgs {
		for _, arg := range command.Args {
			value, ok, err := p.argValue(arg, p.globals)
			if err == nil && len(p.globals) > maxVariables {
				err = errTooManyVariables
			}
			if err != nil {
				return p.errorAt(firstLine(command.Location()), err)
			}
			if ok {
				p.globals = p.globals.with(arg.Key, value)
			}
		}
	}
	return nil
}

// argValue returns the value of an ARG: the given one, its default, or else the global one.
func (p *planner) argValue(arg instructions.KeyValuePairOptional, scope variables) (value string, ok bool, err error) {
	p.usedArgs[arg.Key] = true
	if value, ok := p.BuildArgs[arg.Key]; ok {
		return value, true, p.spend(len(value))
	}
	if arg.Value != nil {
		value, err = p.word(*arg.Value, scope)
		return value, true, err
	}
	value, ok = p.globals.get(arg.Key)
	return value, ok, p.spend(len(value))
}

// proxyArgs are the build arguments that every RUN gets, in both upper and lower case.
var proxyArgs = []string{"HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"}

func (p *planner) warnOfUnusedArgs() {
	for _, stage := range p.file.stages {
		for _, command := range stage.Commands {
			if arg, ok := command.(*instructions.ArgCommand); ok {
				for _, one := range arg.Args {
					p.usedArgs[one.Key] = true
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.BuildArgs)) {
		if !p.usedArgs[name] && !slices.Contains(proxyArgs, strings.ToUpper(name)) {
			p.plan.Warnings = append(p.plan.Warnings, fmt.Sprintf("build argument %.100q has no effect: %s declares no such ARG", name, p.Name))
		}
	}
}

// findStage returns the last stage with the name among the first n, or -1.
func (p *planner) findStage(name string, n int) int {
	for n--; n >= 0 && !strings.EqualFold(p.file.stages[n].Name, name); n-- {
	}
	return n
}

func (p *planner) stageNames() string {
	var names []string
	for _, stage := range p.file.stages {
		if stage.Name != "" {
			names = append(names, stage.Name)
		}
	}
	if len(names) == 0 {
		return "name a stage with FROM IMAGE AS NAME"
	}
	return fmt.Sprintf("the stages are %.500s", strings.Join(names, ", "))
}

// stage plans the stage at a position, and the stages that it uses.
func (p *planner) stage(at int) (*stagePlanner, error) {
	if s := p.stages[at]; s != nil {
		return s, nil
	}
	written := p.file.stages[at]
	s := &stagePlanner{planner: p, position: at, Stage: &Stage{Name: cmp.Or(written.Name, "stage-"+strconv.Itoa(at)), Line: firstLine(written.Location)}}
	p.stages[at] = s
	commands := written.Commands
	_, replaced := p.Contexts[written.Name]
	if replaced { // a named context takes the place of the whole stage
		written, commands = instructions.Stage{BaseName: written.Name}, nil
	}
	triggers, err := s.start(written)
	if err != nil {
		return nil, p.errorAt(s.Line, err)
	}
	for _, text := range triggers {
		command, err := parseTrigger(text)
		if err == nil {
			err = s.add(command, s.Line, "ONBUILD ")
		}
		if err != nil {
			return nil, p.errorAt(s.Line, fmt.Errorf("ONBUILD %.100s: %w", text, err))
		}
	}
	for _, command := range commands {
		line := firstLine(command.Location())
		if err := s.add(command, line, ""); err != nil {
			return nil, p.errorAt(line, err)
		}
	}
	p.plan.Stages = append(p.plan.Stages, s.Stage)
	return s, nil
}

// defaultPath is Docker's PATH for images that set none.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// start evaluates a FROM instruction, and returns the ONBUILD triggers of the base.
func (s *stagePlanner) start(from instructions.Stage) (triggers []string, err error) {
	name, err := s.word(from.BaseName, s.globals)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, fmt.Errorf("the base image %.100q is empty: give its ARG a default before the first FROM, or pass -build-arg", from.BaseName)
	}
	if err := s.setPlatform(from.Platform); err != nil {
		return nil, err
	}
	s.From = "FROM " + name
	s.Image.Config.WorkingDir = "/"
	if s.Base, err = s.source(name, s.OtherPlatform); err != nil {
		return nil, err
	}
	switch {
	case s.Base.Context != "":
		s.Steps = []Step{{Line: s.Line, Text: "COPY --from=" + name + " / /", Copy: &Copy{From: s.Base, Inputs: []Input{{Path: "/"}}, Dest: "/"}}}
		s.Base = Source{}
	case s.Base.Stage != nil:
		base := s.stages[s.findStage(name, s.position)]
		s.Image, s.env, s.unknownBase = base.Image, base.env, base.unknownBase
		s.OtherPlatform = base.OtherPlatform // as in Docker, --platform cannot change it
	case s.Base.Image != "" && s.resolve == nil:
		s.unknownBase = true
	case s.Base.Image != "":
		base, err := s.resolve(s.Base)
		if err != nil {
			return nil, err
		}
		s.Image = *base
	}
	c := &s.Image.Config
	if err := s.spend(mapEntrySize * (len(c.Labels) + len(c.Volumes) + len(c.ExposedPorts))); err != nil {
		return nil, err
	}
	c.Labels, c.Volumes, c.ExposedPorts = maps.Clone(c.Labels), maps.Clone(c.Volumes), maps.Clone(c.ExposedPorts)
	if len(c.Env) > maxVariables {
		return nil, errTooManyVariables
	}
	triggers, c.OnBuild = c.OnBuild, nil
	if _, ok := variables(c.Env).get("PATH"); !ok {
		c.Env = variables(c.Env).with("PATH", defaultPath)
	}
	s.env = slices.Clone(s.env)
	for _, entry := range c.Env {
		name, _, _ := strings.Cut(entry, "=")
		if i := s.env.index(name); i >= 0 {
			s.env[i] = entry
		} else {
			s.env = append(s.env, entry)
		}
	}
	return triggers, nil
}

// setPlatform evaluates the --platform of a FROM instruction.
func (s *stagePlanner) setPlatform(written string) error {
	if written == "" {
		return nil
	}
	text, err := s.word(written, s.globals)
	if err != nil {
		return err
	}
	wanted, err := platforms.Parse(text)
	switch {
	case err != nil:
		return fmt.Errorf("--platform=%.100s: %.100q is not a platform, such as linux/amd64", written, text)
	case s.resolve != nil && wanted.OS != "linux":
		return fmt.Errorf("the stage is for %s, but only Linux images are supported", platforms.Format(wanted))
	case !platforms.NewMatcher(s.Platform).Match(wanted):
		s.OtherPlatform = platforms.Format(wanted)
	}
	return nil
}

// canRun reports whether the stage's programs run without emulation. The CPU level of an amd64 or
// arm64 node is unknown, so all variants of its architecture count.
func (s *stagePlanner) canRun() bool {
	if s.OtherPlatform == "" {
		return true
	}
	wanted, err := platforms.Parse(s.OtherPlatform)
	return err == nil && (wanted.Architecture == s.Platform.Architecture || platforms.Only(s.Platform).Match(wanted))
}

// source resolves a name in FROM: a named context, an earlier stage, or an image for a platform.
func (s *stagePlanner) source(name, platform string) (Source, error) {
	if at := s.findStage(name, s.position); at >= 0 {
		return s.stageSource(at)
	}
	context := name
	ref, err := reference.ParseNormalizedNamed(name)
	if _, named := s.Contexts[name]; !named && err == nil {
		context = strings.TrimSuffix(reference.FamiliarString(ref), ":latest")
	}
	switch image, named := s.Contexts[context]; {
	case named && image == "":
		return Source{Context: context}, nil
	case named:
		name = image
		ref, err = reference.ParseNormalizedNamed(name)
	case name == "scratch":
		return Source{}, nil
	}
	if err != nil {
		return Source{}, fmt.Errorf("%.200q is neither an earlier stage nor an image name: %w", name, err)
	}
	full := reference.TagNameOnly(ref).String()
	s.plan.Images = lists.AppendUnique(s.plan.Images, full)
	image := Source{Image: full, Platform: platform}
	s.plan.Pulls = lists.AppendUnique(s.plan.Pulls, image)
	return image, nil
}

// stepSource resolves the name in a step's from option, which can also be a stage's position.
func (s *stagePlanner) stepSource(name string) (Source, error) {
	if name == "" {
		return Source{Context: MainContext}, nil
	}
	if strings.Contains(name, "$") {
		return Source{}, fmt.Errorf("--from=%.100s: variables are not expanded here: add a stage with FROM %.100[1]s AS NAME, and use its name", name)
	}
	at, err := strconv.Atoi(name)
	isNumber := err == nil
	if !isNumber {
		at = s.findStage(name, len(s.stages))
	}
	switch {
	case isNumber && (at < 0 || at >= len(s.stages)):
		return Source{}, fmt.Errorf("--from=%d: there is no such stage; they are numbered from 0 to %d", at, len(s.stages)-1)
	case at >= s.position:
		return Source{}, fmt.Errorf("--from=%.100s: a stage can use only the stages before it", name)
	case at >= 0:
		return s.stageSource(at)
	}
	source, err := s.source(name, "")
	if source.Image != "" && s.resolve != nil {
		_, err = s.resolve(source)
	}
	return source, err
}

func (p *planner) stageSource(at int) (Source, error) {
	used, err := p.stage(at)
	if err != nil {
		return Source{}, err
	}
	return Source{Stage: used.Stage}, nil
}
