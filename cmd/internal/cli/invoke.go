// This file lets a command hand its work to another one.

package cli

import (
	"fmt"
	"slices"
)

// Invoke runs another command of the tree with the general flags of this one, and returns its error.
func (c *Context) Invoke(args ...string) error {
	args = slices.Concat(c.GivenFlags(append(ConnectionFlags(), NoColorFlag())...), args)
	root := c.App.Root(nil)
	line, err := ParseCommandLine(root.Commands, args)
	if err != nil {
		return err
	}
	return root.RunContext(c.Ctx(), append([]string{"cluster"}, line.Argv...))
}

// GivenFlags returns those of the flags that the user has given, as words of a command line.
func (c *Context) GivenFlags(flags ...Flag) (words []string) {
	for _, f := range flags {
		name := f.Names()[0]
		if !c.IsSet(name) {
			continue
		}
		values := []string{fmt.Sprint(c.Value(name))}
		if _, repeatable := FindFlag(c.Command.Flags, name).(*StringSliceFlag); repeatable {
			values = c.StringSlice(name)
		}
		for _, value := range values {
			words = append(words, "-"+name+"="+value)
		}
	}
	return words
}
