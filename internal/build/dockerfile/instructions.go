// This file evaluates the instructions that change the image configuration.

package dockerfile

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"

	"github.com/cluster/cluster/cluster"
)

// stagePlanner holds the state of planning one stage.
type stagePlanner struct {
	*planner
	*Stage
	position    int
	env         variables // ENV and ARG
	hasCmd      bool      // the stage itself has set CMD
	unknownBase bool      // in a check: the base image's configuration is missing
}

// mapEntrySize approximates the memory of a label, volume or port, in bytes.
const mapEntrySize = 32

// add evaluates an instruction and appends its step.
func (s *stagePlanner) add(c instructions.Command, line int, prefix string) error {
	if s.instructions++; s.instructions > maxInstructions {
		return errTooManyInstructions
	}
	step := Step{Line: line, Text: prefix + commandText(c)}
	s.sawUnset = false
	err := s.expandCommand(c)
	if err == nil {
		err = s.evaluate(c, &step)
	}
	if _, unsupported := errors.AsType[unsupportedError](err); err != nil && !unsupported && s.unknownBase && s.sawUnset && s.spent <= maxExpansion {
		if _, inOtherStage := errors.AsType[*Error](err); !inOtherStage {
			return nil // the base image may set the variable
		}
	}
	if err == nil && len(s.env) > maxVariables {
		err = errTooManyVariables
	}
	s.Steps = append(s.Steps, step)
	return err
}

// unsupportedError refuses a feature of Docker's builder.
type unsupportedError struct{ feature, remedy string }

func (e unsupportedError) Error() string { return e.feature + " is not supported: " + e.remedy }

// expandCommand expands the variables in an instruction's arguments, in place.
func (s *stagePlanner) expandCommand(c instructions.Command) error {
	if _, isArg := c.(*instructions.ArgCommand); isArg { // its default is expanded only if it is used
		return nil
	}
	if words, ok := c.(instructions.SupportsSingleWordExpansion); ok {
		if err := words.Expand(func(word string) (string, error) { return s.word(word, s.env) }); err != nil {
			return err
		}
	}
	if heredocs, ok := c.(instructions.SupportsSingleWordExpansionRaw); ok {
		return heredocs.ExpandRaw(func(text string) (string, error) { return s.heredoc(text, s.env) })
	}
	return nil
}

func (s *stagePlanner) evaluate(c instructions.Command, step *Step) (err error) {
	config := &s.Image.Config
	switch c := c.(type) {
	case *instructions.RunCommand:
		step.Run, err = s.planRun(c)
	case *instructions.CopyCommand:
		step.Copy, err = s.planCopy(c)
	case *instructions.AddCommand:
		step.Copy, err = s.planAdd(c)
	case *instructions.WorkdirCommand:
		if config.WorkingDir = s.absolute(c.Path); config.WorkingDir != "/" {
			step.Mkdir = &Mkdir{Path: config.WorkingDir, Owner: config.User}
		}
		if path.IsAbs(c.Path) { // Docker records it as written
			config.WorkingDir = c.Path
		}
		err = s.spend(len(config.WorkingDir))
	case *instructions.ArgCommand:
		err = s.declareArgs(c)
	case *instructions.EnvCommand:
		err = s.setEnv(c)
	case *instructions.LabelCommand:
		for _, label := range c.Labels {
			s.setLabel(label.Key, label.Value)
		}
	case *instructions.CmdCommand:
		config.Cmd, s.hasCmd = s.commandLine(c.CmdLine, c.PrependShell), true
	case *instructions.EntrypointCommand:
		if config.Entrypoint = s.commandLine(c.CmdLine, c.PrependShell); !s.hasCmd {
			config.Cmd = nil
		}
	case *instructions.ExposeCommand:
		err = s.expose(c)
	case *instructions.VolumeCommand:
		err = s.setVolumes(c)
	case *instructions.StopSignalCommand:
		config.StopSignal = c.Signal
		_, err = cluster.SignalNumber(c.Signal)
	case *instructions.UserCommand:
		config.User = c.User
	case *instructions.ShellCommand:
		config.Shell = c.Shell
	case *instructions.HealthCheckCommand:
		config.Healthcheck = c.Health
	case *instructions.OnbuildCommand:
		config.OnBuild = append(config.OnBuild, c.Expression)
	case *instructions.MaintainerCommand:
		s.Image.Author = c.Maintainer
	default:
		err = unsupportedError{strings.ToUpper(c.Name()), "remove the instruction"}
	}
	return err
}

// absolute resolves a path against the working directory.
func (s *stagePlanner) absolute(name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join("/", s.Image.Config.WorkingDir, name)
}

// commandLine returns a command in exec form.
func (s *stagePlanner) commandLine(args []string, shellForm bool) []string {
	if !shellForm {
		return args
	}
	shell := s.Image.Config.Shell
	if len(shell) == 0 {
		shell = []string{"/bin/sh", "-c"}
	}
	s.spent += mapEntrySize * len(shell)
	return append(slices.Clip(shell), strings.Join(args, " "))
}

func (s *stagePlanner) declareArgs(c *instructions.ArgCommand) error {
	for _, arg := range c.Args {
		value, ok, err := s.argValue(arg, s.env)
		if err != nil {
			return err
		}
		if ok && len(s.env) <= maxVariables {
			s.env = s.env.with(arg.Key, value)
		}
	}
	return nil
}

func (s *stagePlanner) setEnv(c *instructions.EnvCommand) error {
	config := &s.Image.Config
	for _, pair := range c.Env {
		switch {
		case pair.Key == "":
			return errors.New("ENV needs a variable name")
		case len(s.env) > maxVariables:
			return errTooManyVariables
		}
		s.env, config.Env = s.env.with(pair.Key, pair.Value), variables(config.Env).with(pair.Key, pair.Value)
	}
	return nil
}

func (s *stagePlanner) setLabel(key, value string) {
	if s.Image.Config.Labels == nil {
		s.Image.Config.Labels = map[string]string{}
	}
	s.Image.Config.Labels[key] = value
}

// addKey adds a key to a set, which may be nil.
func addKey(set map[string]struct{}, key string) map[string]struct{} {
	if set == nil {
		set = map[string]struct{}{}
	}
	set[key] = struct{}{}
	return set
}

func (s *stagePlanner) setVolumes(c *instructions.VolumeCommand) error {
	config := &s.Image.Config
	for _, volume := range c.Volumes {
		if volume == "" {
			return errors.New("VOLUME needs a path")
		}
		config.Volumes = addKey(config.Volumes, volume)
	}
	return nil
}

func (s *stagePlanner) expose(c *instructions.ExposeCommand) error {
	config := &s.Image.Config
	for _, written := range c.Ports {
		words, err := s.words(written, s.env)
		if err != nil {
			return err
		}
		for _, word := range words {
			first, last, protocol, err := parsePorts(word)
			if err == nil {
				err = s.spend(mapEntrySize * (last - first + 1))
			}
			if err != nil {
				return err
			}
			for port := first; port <= last; port++ {
				config.ExposedPorts = addKey(config.ExposedPorts, strconv.Itoa(port)+"/"+protocol)
			}
		}
	}
	return nil
}

// parsePorts parses PORT[-PORT][/PROTOCOL]. As in Docker, a host address or port before it is ignored.
func parsePorts(text string) (first, last int, protocol string, err error) {
	numbers, protocol, _ := strings.Cut(strings.ToLower(text[strings.LastIndex(text, ":")+1:]), "/")
	protocol = cmp.Or(protocol, "tcp")
	low, high, isRange := strings.Cut(numbers, "-")
	if !isRange {
		high = low
	}
	from, fromErr := strconv.ParseUint(low, 10, 16)
	to, toErr := strconv.ParseUint(high, 10, 16)
	if fromErr != nil || toErr != nil || from > to || !slices.Contains([]string{"tcp", "udp", "sctp"}, protocol) {
		return 0, 0, "", fmt.Errorf("invalid port %.100q: expected a form such as 80, 53/udp or 8000-8010", text)
	}
	return int(from), int(to), protocol, nil
}
