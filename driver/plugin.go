// This file defines the plugin API for custom drivers.

package driver

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Plugin is a custom driver that is compiled into the binary, in addition to the built-in drivers.
// See docs/guides/custom-drivers.md for a complete example.
type Plugin struct {
	// Name identifies the driver in job files (`driver = "NAME"`) and in the agent configuration
	// (`plugin "NAME" { config { … } }`).
	Name string
	// Config is the schema of a task's `config` block: a struct with the field tags that [Decode]
	// reads. Jobs are validated against it on submission, and the driver decodes each task with
	// [DecodeTask]. If nil, configs are not validated until they reach a node.
	Config any
	// Options is the schema of the plugin's `config` block in the agent configuration. Its field
	// values are the defaults. If nil, the plugin has no options.
	Options any
	// Open creates the driver each time the agent starts. An error prevents the agent from
	// starting, so return one only for problems that the operator must fix. Report missing host
	// dependencies through Fingerprint instead.
	Open func(Host) (Driver, error)
}

// Host is the node's interface to a driver plugin.
type Host struct {
	NodeID  cluster.ID
	Options any    // this node's configured options; same type as Plugin.Options
	Dir     string // private directory for state that must survive a restart; unreadable by other users
	Logger  *slog.Logger
	// Processes returns a driver that runs tasks as host processes, with command mapping each task
	// to its command. The tasks survive agent restarts, and their output is logged. The node's
	// raw_exec restrictions apply, but raw_exec need not be enabled. If any of programs is missing,
	// the driver reports that and receives no tasks. Call Processes from Open. command may be
	// called concurrently at any time, and must have no side effects.
	Processes func(command func(Task) (Command, error), programs ...string) Driver
}

// Command is the command that a task runs on the host.
type Command struct {
	Program string            // a path, a name in PATH, or a file in the task's local directory
	Args    []string          // excluding the program name
	Env     map[string]string // added to the task's environment, overriding it
	Dir     string            // absolute working directory; "" means the task directory
}

// builtInDrivers are the driver names that plugins cannot use.
var builtInDrivers = []string{"docker", "raw_exec"}

// CheckPlugins validates plugin definitions. Its errors are addressed to the plugin's author.
func CheckPlugins(all []Plugin) error {
	taken := slices.Clone(builtInDrivers)
	for _, p := range all {
		if slices.Contains(taken, p.Name) {
			return fmt.Errorf("add driver %q: a driver with that name already exists: choose another name", p.Name)
		}
		if err := p.validate(); err != nil {
			return fmt.Errorf("add driver %q: %w", p.Name, err)
		}
		taken = append(taken, p.Name)
	}
	return nil
}

func (p *Plugin) validate() error {
	isInvalid := func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_')
	}
	switch {
	case p.Name == "" || len(p.Name) > 64 || strings.ContainsFunc(p.Name, isInvalid):
		return fmt.Errorf("invalid name: expected up to 64 letters, digits, dashes and underscores")
	case p.Open == nil:
		return fmt.Errorf("missing Open function, which creates the driver when the agent starts")
	}
	for name, options := range map[string]any{"Config": p.Config, "Options": p.Options} {
		if options == nil {
			continue
		}
		if t := reflect.TypeOf(options); t.Kind() != reflect.Struct {
			return fmt.Errorf("%s is a %s: expected a struct, not a pointer to one", name, t)
		}
		if err := checkOptions(reflect.TypeOf(options)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// checkOptions returns an error if Decode cannot decode into struct type t. seen holds the
// enclosing struct types.
func checkOptions(t reflect.Type, seen ...reflect.Type) error {
	if slices.Contains(seen, t) {
		return nil
	}
	for i := range t.NumField() {
		field := t.Field(i)
		tag, tagged := field.Tag.Lookup("config")
		name, flag, _ := strings.Cut(tag, ",")
		switch {
		case !tagged && !field.IsExported():
			continue
		case !tagged || name == "":
			return fmt.Errorf("field %s.%s has no option name: add the tag `config:\"NAME\"`, or unexport the field if it is not an option", t, field.Name)
		case !field.IsExported():
			return fmt.Errorf("field %s.%s cannot be set: export it", t, field.Name)
		case flag != "" && flag != "required" && flag != "secret":
			return fmt.Errorf("field %s.%s: unknown tag flag %q: expected required, secret or none", t, field.Name, flag)
		}
		block, ok := isDecodable(field.Type)
		if !ok {
			return fmt.Errorf("field %s.%s is a %s: expected string, bool, int, int64, time.Duration, []string, map[string]string, or for a block a struct or []struct",
				t, field.Name, field.Type)
		}
		if block != nil {
			if err := checkOptions(block, append(seen, t)...); err != nil {
				return err
			}
		}
	}
	return nil
}

// isDecodable reports whether Decode can set a value of type t. For a block, it also returns the
// struct type.
func isDecodable(t reflect.Type) (block reflect.Type, ok bool) {
	switch t.Kind() {
	case reflect.String, reflect.Bool, reflect.Int, reflect.Int64:
		return nil, true
	case reflect.Map:
		return nil, t == reflect.TypeFor[map[string]string]()
	case reflect.Struct:
		return t, true
	case reflect.Pointer:
		return isDecodable(t.Elem())
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Struct {
			return t.Elem(), true
		}
		return nil, t == reflect.TypeFor[[]string]()
	}
	return nil, false
}

// DecodeOptions decodes the plugin's agent configuration over its defaults. The result has the same
// type as Options.
func (p *Plugin) DecodeOptions(from map[string]any) (any, error) {
	if p.Options == nil {
		if len(from) > 0 {
			return nil, fmt.Errorf("the driver has no options: remove its config block")
		}
		return nil, nil
	}
	into := reflect.New(reflect.TypeOf(p.Options))
	into.Elem().Set(reflect.ValueOf(p.Options))
	if _, err := Decode(from, into.Interface()); err != nil {
		return nil, err
	}
	return into.Elem().Interface(), nil
}

// CheckTask validates a task's config, as written in a job, against the plugin's schema.
func (p *Plugin) CheckTask(_ *cluster.TaskGroup, t *cluster.Task) []ConfigError {
	if p.Config == nil {
		return nil
	}
	return CheckConfig(t.Config, reflect.New(reflect.TypeOf(p.Config)).Interface())
}
