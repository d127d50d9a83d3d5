package cluster

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// Unsupported describes an unsupported job setting: one that is recognized but not implemented. The job
// keeps the setting, and the submitter gets a warning or an error that names it.
type Unsupported struct {
	Noun  reflect.Type // the struct that has the field
	Field string       // in Go and in JSON
	Works []string     // non-empty values that are supported
	// Refused is set if the job must not run without the setting. Otherwise it runs with a warning.
	Refused bool
	// Text explains what happens instead: "… is not supported yet: <text>".
	Text string
	// instead returns advice to append for the block at a path. It is nil if Text is enough.
	instead func(j *Job, at Path) string
}

// warn and refuse create the rows of unsupportedSettings.
func warn[T any](field, text string, works ...string) Unsupported {
	return Unsupported{reflect.TypeFor[T](), field, works, false, text, nil}
}

func refuse[T any](field, text string, works ...string) Unsupported {
	return Unsupported{reflect.TypeFor[T](), field, works, true, text, nil}
}

// withAdvice adds advice to a row.
func (u Unsupported) withAdvice(instead func(j *Job, at Path) string) Unsupported {
	u.instead = instead
	return u
}

// unsupportedSettings lists all settings that are recognized but not implemented. Delete a row when
// you implement its feature.
var unsupportedSettings = []Unsupported{
	refuse[Job]("Region", "the only region is \"global\"", GlobalRegion),
	warn[Job]("AllAtOnce", "allocations that fit are placed, and the rest wait"),
	refuse[Job]("Multiregion", "there is only one region; remove the block"),
	warn[TaskGroup]("Consul", "service discovery is built in"),
	refuse[VolumeRequest]("AttachmentMode", "volumes are always mounted as directories", "file-system"),
	warn[VolumeRequest]("MountOptions", "only operators set mount options, on the volume or its storage class"),
	refuse[Network]("Mode", "networking is built in and uses no CNI plugins; set mode = \"bridge\" to give each allocation its own network", NetworkHost, NetworkBridge, NetworkNone).withAdvice(suggestNetworkMode),
	warn[Network]("CNI", "networking is built in and uses no CNI plugins"),
	warn[Service]("TaggedAddresses", "it is stored but not published"),
	warn[Service]("EnableTagOverride", "tags always come from the job"),
	warn[Service]("Identity", "the cluster registers services itself"),
	warn[Service]("Kind", "there is no service mesh"),
	warn[Service]("Cluster", "there is only one service catalog", "default"),
	warn[Check]("Advertise", "the allocation's own address is advertised"),
	warn[VolumeMount]("SELinuxLabel", "the directory keeps its label; on an SELinux host, label it container_file_t"),
	warn[Task]("Vault", "templates and secret blocks read cluster variables instead of Vault, and the task gets no Vault token"),
	warn[Task]("Consul", "service discovery is built in"),
	refuse[Task]("CSIPluginConfig", "nodes mount NFS and SMB shares without plugins; remove the task, and name the share with `cluster storage class add` "+
		"or `cluster volume register`, which reads CSI volume specifications. Jobs can keep type = \"csi\"; see the guide \"Shared volumes\""),
	warn[Task]("Kind", "there is no service mesh"),
}

var unsupportedByType = sync.OnceValue(func() map[reflect.Type]map[string]*Unsupported {
	index := map[reflect.Type]map[string]*Unsupported{}
	for i := range unsupportedSettings {
		l := &unsupportedSettings[i]
		if index[l.Noun] == nil {
			index[l.Noun] = map[string]*Unsupported{}
		}
		index[l.Noun][l.Field] = l
	}
	return index
})

// UnsupportedSettings returns all job settings that are recognized but not implemented.
func UnsupportedSettings() []Unsupported { return slices.Clone(unsupportedSettings) }

// RefusalNote follows errors that have to be reported as warnings, and says that servers will
// refuse the job.
const RefusalNote = "servers will refuse this job because of the warnings above"

// Refusal returns the errors as warnings followed by RefusalNote, or nil if there are none.
func Refusal(refused Problems) Problems {
	if len(refused) == 0 {
		return nil
	}
	return append(slices.Clip(refused), Problem{Text: RefusalNote})
}

// CheckSupported returns the unsupported settings that the job uses: errors for those that it must
// not run without, and one warning for each other setting.
func (j *Job) CheckSupported() (refused, warned Problems) {
	more := map[*Unsupported]int{}
	first := map[*Unsupported]int{} // index in warned
	walkFields(reflect.ValueOf(j).Elem(), "", func(at Path, block reflect.Type, f Field, value reflect.Value) {
		l := unsupportedByType()[block][f.Name]
		if l == nil {
			return
		}
		if !l.isUsed(value) {
			return
		}
		problem := l.problem(at, f, value)
		if l.instead != nil {
			problem.Text += l.instead(j, at)
		}
		if l.Refused {
			refused = append(refused, problem)
		} else if _, seen := first[l]; seen {
			more[l]++
		} else {
			first[l] = len(warned)
			warned = append(warned, problem)
		}
	})
	for l, n := range more {
		if n == 1 {
			warned[first[l]].Text += " (and in 1 other place)"
			continue
		}
		warned[first[l]].Text += fmt.Sprintf(" (and in %d other places)", n)
	}
	return refused, warned
}

// isUsed reports whether the field's value requires the unsupported feature.
func (u *Unsupported) isUsed(value reflect.Value) bool {
	switch value.Kind() {
	case reflect.Map, reflect.Slice:
		return value.Len() > 0
	}
	return !value.IsZero() && !slices.Contains(u.Works, fmt.Sprint(value.Interface()))
}

// problem describes one use of the unsupported setting.
func (u *Unsupported) problem(at Path, f Field, value reflect.Value) Problem {
	what := fmt.Sprintf("%q", f.DisplayName())
	switch {
	case f.BlockType() != nil:
		what = "the " + what + " block"
	case f.Kind == FieldBody:
		what = "the " + what + " block"
	case value.Kind() == reflect.String:
		what = f.DisplayName() + " = " + quote(value.String()).String()
	}
	return Problem{Path: firstPath(at, f, value), Text: what + " is not supported yet: " + u.Text}
}

// firstPath returns the path of a field of the block at a path. For repeated blocks, it is that of
// the first.
func firstPath(at Path, f Field, value reflect.Value) Path {
	for first := range nestedBlocks(value, f, at) {
		return first
	}
	return at.Field(f.DisplayName())
}

// walkFields visits every field of a struct and of its nested structs, in order.
func walkFields(block reflect.Value, at Path, visit func(at Path, block reflect.Type, f Field, value reflect.Value)) {
	for _, f := range Fields(block.Type()) {
		value := block.Field(f.Index)
		visit(at, block.Type(), f, value)
		for path, inner := range nestedBlocks(value, f, at) {
			walkFields(inner, path, visit)
		}
	}
}

// nestedBlocks yields the structs that a field holds, with their paths.
func nestedBlocks(value reflect.Value, f Field, at Path) iter.Seq2[Path, reflect.Value] {
	return func(yield func(Path, reflect.Value) bool) {
		switch value.Kind() {
		case reflect.Struct:
			yield(at.Field(f.DisplayName()), value)
		case reflect.Pointer:
			if !value.IsNil() && value.Elem().Kind() == reflect.Struct {
				yield(at.Field(f.DisplayName()), value.Elem())
			}
		case reflect.Slice:
			if f.BlockType() == nil {
				return
			}
			name := keyField(f.BlockType())
			for i := range value.Len() {
				path := at.Index(f.DisplayName(), i)
				if name != nil && value.Index(i).Field(name.Index).String() != "" {
					path = at.Label(f.DisplayName(), value.Index(i).Field(name.Index).String())
				}
				if !yield(path, value.Index(i)) {
					return
				}
			}
		case reflect.Map:
			if f.BlockType() == nil {
				return
			}
			keys := value.MapKeys()
			slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
			for _, key := range keys {
				if inner := value.MapIndex(key); !inner.IsNil() && !yield(at.Label(f.DisplayName(), key.String()), inner.Elem()) {
					return
				}
			}
		}
	}
}
