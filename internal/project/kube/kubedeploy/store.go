// This file stores objects in variables, which are encrypted at rest.

package kubedeploy

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

// An object is in the variable kube/KIND/NAME. One that does not fit has its JSON in further variables,
// whose paths are new for each version, so that a single write switches to it.
const (
	objectsPrefix = "kube/"
	partsPrefix   = "kube/parts/"

	formatItem = "format"
	stateItem  = "state"  // kube.State
	objectItem = "object" // its JSON; in a part, a piece of that in base64
	partsItem  = "parts"  // the paths of its parts, in order
	sinceItem  = "since"  // see Store.since; only if the variable was written again

	storeFormat = 1
	partSize    = 40 << 10
)

// Variables is the part of [api.Client] that a Store uses.
type Variables interface {
	Variables(ctx context.Context, q api.Query) ([]cluster.Variable, api.Meta, error)
	Variable(ctx context.Context, path string, q api.Query) (*cluster.Variable, api.Meta, error)
	variableWriter
}

type variableWriter interface {
	PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error)
	DeleteVariable(ctx context.Context, namespace, path string, check *uint64) error
}

// Store has the objects of one namespace. It changes an object only if that is still as it was read.
type Store struct {
	client    Variables
	writer    variableWriter // client, fenced while the namespace is locked
	namespace string
	read      map[kube.Ref]stored

	skipsForeign bool // List leaves out the objects for which it would return a foreignObjectError
}

// foreignObjectError means that a project's run lacks the opt-in to read another project's object.
type foreignObjectError struct{ error }

// Unwrap returns the denial.
func (e foreignObjectError) Unwrap() error { return e.error }

// stored is an object as it was read or written.
type stored struct {
	variable *cluster.Variable
	json     string
}

// NewStore returns a store that has not read anything yet.
func NewStore(client Variables, namespace string) *Store {
	return &Store{client: client, writer: client, namespace: namespace, read: map[kube.Ref]stored{}}
}

func refHash(ref kube.Ref) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(ref.String())))[:24] }

// KindPrefix starts the paths of the variables with the objects of a kind.
func KindPrefix(kind kube.Kind) string { return objectsPrefix + kind.Lower() + "/" }

// ObjectPath returns the path of an object's variable.
func ObjectPath(ref kube.Ref) string {
	const maxPath = 128
	path := objectsPrefix + cluster.VariablePath(ref.String())
	if len(path) > maxPath {
		return KindPrefix(ref.Kind) + "_" + refHash(ref) // no name has an underscore
	}
	return path
}

// kindAt returns the kind of the object in a variable, or false if the path is not an object's.
func kindAt(path string) (kube.Kind, bool) {
	name, _, _ := strings.Cut(strings.TrimPrefix(path, objectsPrefix), "/")
	kind, known := kube.ParseKind(name)
	return kind, known && name == kind.Lower()
}

// checkUnchanged returns a *deploy.StaleError if another command has stored or deleted an object since
// all were listed.
func (s *Store) checkUnchanged(ctx context.Context) error {
	list, _, err := s.client.Variables(ctx, api.Query{Namespace: s.namespace, Prefix: objectsPrefix})
	if err != nil {
		return fmt.Errorf("list the objects of namespace %q: %w", s.namespace, err)
	}
	current, read := map[string]uint64{}, map[string]uint64{}
	for _, v := range list {
		if _, known := kindAt(v.Path); known {
			current[v.Path] = v.ModifyIndex
		}
	}
	for ref, o := range s.read {
		read[ObjectPath(ref)] = o.variable.ModifyIndex
	}
	if !maps.Equal(current, read) {
		return &deploy.StaleError{Changed: fmt.Sprintf("namespace %q", s.namespace)}
	}
	return nil
}

// List reads the objects of the kinds, or of all, sorted.
func (s *Store) List(ctx context.Context, kinds ...kube.Kind) (objects []*kube.Object, _ error) {
	list, _, err := s.client.Variables(ctx, api.Query{Namespace: s.namespace, Prefix: objectsPrefix})
	if err != nil {
		return nil, fmt.Errorf("list the objects of namespace %q: %w", s.namespace, err)
	}
	for _, entry := range list {
		kind, known := kindAt(entry.Path)
		if !known || len(kinds) > 0 && !slices.Contains(kinds, kind) {
			continue
		}
		o, err := s.load(ctx, kind, entry.Path)
		if o == nil && err == nil { // another command has just deleted it
			continue
		}
		if cluster.ReasonOf(err) == cluster.ErrorOptInRequired {
			if s.skipsForeign {
				continue
			}
			return nil, foreignObjectError{err}
		}
		if err != nil {
			return nil, fmt.Errorf("read the object in variable %s: %w", entry.Path, err)
		}
		objects = append(objects, o)
	}
	kube.Sort(objects)
	return objects, nil
}

// load returns nil if the variable does not exist.
func (s *Store) load(ctx context.Context, kind kube.Kind, path string) (*kube.Object, error) {
	read := func(path string) (*cluster.Variable, error) {
		v, _, err := s.client.Variable(ctx, path, api.Query{Namespace: s.namespace})
		return v, err
	}
	v, err := read(path)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	o, err := DecodeObject(kind, v, read)
	if err == nil {
		s.read[o.Ref] = stored{v, string(o.Root.JSON())}
	}
	return o, err
}

// DecodeObject returns the object in a variable. It calls readPart for the further variables of a large one.
func DecodeObject(kind kube.Kind, v *cluster.Variable, readPart func(path string) (*cluster.Variable, error)) (*kube.Object, error) {
	switch format, err := strconv.Atoi(v.Items[formatItem]); {
	case err != nil:
		return nil, errors.New("`cluster kube` has not written it: move it to another path")
	case format > storeFormat:
		return nil, fmt.Errorf("a newer version wrote it (format %d): upgrade this CLI", format)
	}
	text := []byte(v.Items[objectItem])
	for _, path := range strings.Fields(v.Items[partsItem]) {
		part, err := readPart(path)
		if err == nil {
			text, err = base64.StdEncoding.AppendDecode(text, []byte(part.Items[objectItem]))
		}
		if err != nil {
			return nil, err
		}
		if len(text) > 2*kube.MaxObjectSize { // a Secret grows when it is encoded
			return nil, errors.New("it has too many parts: delete the variable")
		}
	}
	root, err := manifest.ParseJSON(text)
	if err != nil {
		return nil, err
	}
	o := &kube.Object{Ref: kube.Ref{Kind: kind, Name: kube.NameOf(root)}, Namespace: v.Namespace, Document: manifest.Document{Root: root}}
	return o, json.Unmarshal([]byte(v.Items[stateItem]), &o.State)
}

// Put stores an object, unless it is unchanged.
func (s *Store) Put(ctx context.Context, o *kube.Object) error {
	old, exists := s.read[o.Ref]
	if !exists {
		old.variable = new(cluster.Variable)
	}
	text := o.Root.JSON()
	state, _ := json.Marshal(o.State) // none of its types can fail
	items := map[string]string{formatItem: strconv.Itoa(storeFormat), stateItem: string(state)}
	var err error
	switch {
	case len(text) <= partSize:
		items[objectItem] = string(text)
	case string(text) == old.json:
		items[partsItem] = old.variable.Items[partsItem]
	default:
		items[partsItem], err = s.putParts(ctx, o.Ref, text)
	}
	if since := old.variable.Items[sinceItem]; since != "" && string(text) == old.json {
		items[sinceItem] = since
	}
	if err != nil || maps.Equal(items, old.variable.Items) {
		return storeError(o.Ref, err)
	}
	if string(text) == old.json && o.HasRevisions() {
		items[sinceItem] = strconv.FormatUint(s.since(o.Ref), 10)
	}
	written, err := s.writer.PutVariable(ctx, &cluster.Variable{Namespace: s.namespace, Path: ObjectPath(o.Ref), Items: items}, &old.variable.ModifyIndex)
	if err != nil {
		return storeError(o.Ref, err)
	}
	s.read[o.Ref] = stored{&cluster.Variable{Items: items, ModifyIndex: written.ModifyIndex}, string(text)}
	if items[partsItem] == old.variable.Items[partsItem] {
		return nil
	}
	return storeError(o.Ref, s.deleteParts(ctx, o.Ref, items[partsItem]))
}

func (s *Store) putParts(ctx context.Context, ref kube.Ref, text []byte) (string, error) {
	var paths []string
	prefix := partsPrefix + refHash(ref) + "/" + rand.Text()
	for part := range slices.Chunk(text, partSize) {
		v := &cluster.Variable{Namespace: s.namespace, Path: fmt.Sprint(prefix, "-", len(paths)),
			Items: map[string]string{objectItem: base64.StdEncoding.EncodeToString(part)}}
		if _, err := s.writer.PutVariable(ctx, v, nil); err != nil {
			return "", err
		}
		paths = append(paths, v.Path)
	}
	return strings.Join(paths, " "), nil
}

// deleteParts also deletes those that an interrupted run has left.
func (s *Store) deleteParts(ctx context.Context, ref kube.Ref, kept string) error {
	list, _, err := s.client.Variables(ctx, api.Query{Namespace: s.namespace, Prefix: partsPrefix + refHash(ref) + "/"})
	for _, v := range list {
		if !slices.Contains(strings.Fields(kept), v.Path) {
			err = errors.Join(err, s.writer.DeleteVariable(ctx, s.namespace, v.Path, nil))
		}
	}
	return err
}

// since returns the index from which an object that was read has had its content.
func (s *Store) since(ref kube.Ref) uint64 {
	v := s.read[ref].variable
	if since, err := strconv.ParseUint(v.Items[sinceItem], 10, 64); err == nil {
		return since
	}
	return v.ModifyIndex
}

func (s *Store) has(ref kube.Ref) bool { return s.read[ref].variable != nil }

// Delete removes an object that was read.
func (s *Store) Delete(ctx context.Context, ref kube.Ref) error {
	old := s.read[ref].variable
	err := s.writer.DeleteVariable(ctx, s.namespace, ObjectPath(ref), &old.ModifyIndex)
	if delete(s.read, ref); err == nil && old.Items[partsItem] != "" {
		err = s.deleteParts(ctx, ref, "")
	}
	return storeError(ref, err)
}

func storeError(ref kube.Ref, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*api.VariableConflict)):
		return fmt.Errorf("store %s: another command has changed it meanwhile: run this one again", ref)
	}
	return fmt.Errorf("store %s: %w", ref, err)
}
