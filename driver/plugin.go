package driver

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Plugin is a driver that a program is built with, beside those that every node has. docs/guides/custom-drivers.md shows one from the first line to a running job.
type Plugin struct {
	// Name is what job files call it (`driver = "NAME"`) and configurations of agents (`plugin "NAME" { config { … } }`).
	Name string
	// Config says what the `config` of a task may have: a struct whose fields have tags as Decode reads them. Jobs are held against it when
	// people submit them, and the driver reads a task's own with DecodeTask. nil: nobody looks before a node does.
	Config any
	// Options says the same of the `config` in the agent's configuration; what it holds are the defaults. nil: there are none.
	Options any
	// Open makes the driver when an agent starts, again after every restart. Its error keeps the agent from starting: it is for what a
	// person has to mend. What a machine lacks is for Fingerprint to say.
	Open func(Host) (Driver, error)
}

// Host is the node as its drivers see it.
type Host struct {
	NodeID  cluster.ID
	Options any    // of the type of Plugin.Options, as this node's configuration has them
	Dir     string // the driver's alone, for what it must know after a restart; no other user can read it
	Logger  *slog.Logger
	// Processes makes a driver whose tasks are processes of the node: command says which one a task is. They go on when the agent is restarted, and
	// their output is kept. What the node denies to tasks of raw_exec it denies to these, except raw_exec itself. Where one of the programs is not
	// there the driver says so, and gets no tasks. It is for Open to call; command may be called at any time, concurrently, and does nothing but read.
	Processes func(command func(Task) (Command, error), programs ...string) Driver
}

// Command is what a task runs on its node.
type Command struct {
	Program string            // a path, a name in PATH, or a file in the task's local directory
	Args    []string          // without the program's own name
	Env     map[string]string // besides the task's, and over it
	Dir     string            // absolute; "" is the task's own
}

// builtInDrivers are the drivers that every node has.
var builtInDrivers = []string{"docker", "raw_exec"}

// CheckPlugins says what is wrong with the plugins of a program, to whoever writes them.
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

// checkOptions says why Decode could not read options into the struct. seen are the structs around it.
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

// isDecodable reports whether Decode can set a value of the type, and the struct in it if it is for blocks.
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

// DecodeOptions reads what an agent's configuration says of the driver, over the defaults: a value of the type of Options.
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

// CheckTask finds what the driver would not understand of a task's config as it stands in a job.
func (p *Plugin) CheckTask(_ *cluster.TaskGroup, t *cluster.Task) []Fault {
	if p.Config == nil {
		return nil
	}
	return CheckConfig(t.Config, reflect.New(reflect.TypeOf(p.Config)).Interface())
}
