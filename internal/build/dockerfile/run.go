// This file evaluates RUN instructions and their mounts.

package dockerfile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

func (s *stagePlanner) planRun(c *instructions.RunCommand) (*Run, error) {
	switch {
	case instructions.GetSecurity(c) == instructions.SecurityInsecure:
		return nil, unsupportedError{"RUN --security=insecure", "steps run without extra privileges"}
	case s.resolve != nil && !s.canRun():
		return nil, fmt.Errorf("the stage is for %s, but the build runs on %s and has no emulation for RUN: pass -platform %[1]s, or remove --platform",
			s.OtherPlatform, platforms.Format(s.Platform))
	case len(instructions.GetDevices(c)) > 0:
		return nil, unsupportedError{"RUN --device", "steps have no access to the node's devices"}
	}
	run := &Run{Env: s.env, ProxyEnv: s.proxyEnv(), Dir: s.absolute("."), User: s.Image.Config.User}
	if network := instructions.GetNetwork(c); network != instructions.NetworkDefault {
		run.Network = network
	}
	args, script := heredocCommand(c)
	if script != nil {
		run.Mounts = append(run.Mounts, *script)
	}
	if run.Args = s.commandLine(args, c.PrependShell); len(run.Args) == 0 {
		return nil, errors.New("RUN needs a command")
	}
	for _, written := range instructions.GetMounts(c) {
		if written.Type == instructions.MountTypeSSH && !written.Required { // as in Docker without --ssh
			s.plan.Warnings = append(s.plan.Warnings, fmt.Sprintf("%s:%d: builds have no SSH agent, so the step runs without its ssh mount: if it needs a key, use --mount=type=secret",
				s.Options.Name, firstLine(c.Location())))
			continue
		}
		m, err := s.planMount(written)
		if err != nil {
			return nil, err
		}
		run.Mounts = append(run.Mounts, m)
	}
	return run, s.spend(len(run.Dir))
}

func (s *stagePlanner) proxyEnv() (env variables) {
	for _, name := range slices.Sorted(maps.Keys(s.BuildArgs)) {
		if upper := strings.ToUpper(name); slices.Contains(proxyArgs, upper) && s.BuildArgs[name] != "" {
			env = env.with(upper, s.BuildArgs[name]).with(strings.ToLower(name), s.BuildArgs[name])
		}
	}
	return slices.DeleteFunc(env, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return s.env.index(name) >= 0
	})
}

// heredocCommand returns the command of a RUN with its heredocs. A heredoc that is the whole command
// is the shell script, or, with a "#!" line, a file to mount and execute.
func heredocCommand(c *instructions.RunCommand) (args []string, script *Mount) {
	if len(c.Files) == 0 || len(c.CmdLine) != 1 {
		return c.CmdLine, nil
	}
	if parser.MustParseHeredoc(c.CmdLine[0]) == nil {
		var text strings.Builder
		text.WriteString(c.CmdLine[0])
		for _, file := range c.Files {
			text.WriteString("\n" + file.Data + file.Name)
		}
		return []string{text.String()}, nil
	}
	text := c.Files[0].Data
	if c.Files[0].Chomp {
		text = parser.ChompHeredocContent(text)
	}
	if !strings.HasPrefix(text, "#!") {
		return []string{text}, nil
	}
	target := path.Join("/dev/pipes", path.Join("/", c.Files[0].Name))
	return []string{target}, &Mount{Type: MountScript, Target: target, Script: text, Mode: 0o755, ReadOnly: true}
}

func (s *stagePlanner) planMount(written *instructions.Mount) (m Mount, err error) {
	m = Mount{Type: MountType(written.Type), Target: s.absolute(written.Target), ReadOnly: written.ReadOnly}
	switch written.Type {
	case instructions.MountTypeBind:
		m.Path = path.Join("/", written.Source)
		m.From, err = s.stepSource(written.From)
	case instructions.MountTypeCache:
		m.ID, m.Mode = cmp.Or(written.CacheID, path.Clean(written.Target)), 0o755
		m.Sharing, m.Path = string(cmp.Or(written.CacheSharing, instructions.MountSharingShared)), path.Join("/", written.Source)
		if written.From != "" {
			m.From, err = s.stepSource(written.From)
		}
	case instructions.MountTypeTmpfs:
		m.Size = written.SizeLimit
	case instructions.MountTypeSecret:
		m.ID, m.Mode, m.Required = cmp.Or(written.Source, written.CacheID, path.Base(written.Target)), 0o400, written.Required
		if written.Env != nil {
			m.Env = cmp.Or(*written.Env, m.ID)
		}
		if written.Target == "" {
			m.Target = path.Join("/run/secrets", path.Base(m.ID))
		}
		if written.Target == "" && m.Env != "" {
			m.Target = ""
		}
	default:
		return m, unsupportedError{"RUN --mount=type=" + string(written.Type), "pass a key or token with --mount=type=secret"}
	}
	if err == nil && m.Target == "/" {
		err = errors.New("RUN --mount needs a target other than /")
	}
	if written.Mode != nil {
		m.Mode = fs.FileMode(*written.Mode).Perm()
	}
	if written.UID != nil {
		m.UID = int(*written.UID)
	}
	if written.GID != nil {
		m.GID = int(*written.GID)
	}
	return m, cmp.Or(err, s.spend(len(m.Target)))
}
