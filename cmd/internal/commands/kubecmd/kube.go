// Package kubecmd implements `cluster kube`: its flags, prompts and tables. Package kubedeploy decides and
// makes the changes.
package kubecmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// Command returns `cluster kube`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand(cli.KubeCommandName, "run Kubernetes manifests, Helm charts and kustomizations",
		kubeApply(app), kubeDiff(app), kubeGet(app), kubeLogs(app), kubeExec(app), kubeDelete(app), kubeCreate(app), kubeConvert(app),
		kubeRollout(app), kubeScale(app),
		replacedCommand(app, "describe", "`cluster why PROJECT/NAME` explains a workload's state, and `cluster kube get KIND/NAME -o yaml` prints an object"))
}

// replacedCommand returns a hidden command of kubectl that only says what to use instead. path has the words
// after `kube`.
func replacedCommand(app *cli.App, path, instead string) *cli.Command {
	return newCommand(app, cli.Spec{Name: path[strings.LastIndexByte(path, ' ')+1:], Hidden: true, Short: "not supported", Long: instead,
		Args: "[ARGUMENT…]", MaxArgs: -1, Example: "cluster kube " + path,
		Run: func(*cli.Context) error { return fmt.Errorf("`cluster kube %s` is not supported: %s", path, instead) }})
}

// newCommand gives -namespace the short name that it has in kubectl.
func newCommand(app *cli.App, spec cli.Spec) *cli.Command {
	command := app.NewCommand(spec)
	cli.FindFlag(command.Flags, "namespace").(*cli.StringFlag).Aliases = []string{"n"}
	return command
}

func projectFlag(usage string) cli.Flag {
	return &cli.StringFlag{Name: "project", Aliases: []string{"p"}, Usage: usage}
}

func selectorFlag() cli.Flag {
	return &cli.StringFlag{Name: "selector", Aliases: []string{"l"}, Usage: "select by labels, with a `SELECTOR` such as app=web,tier!=test"}
}

func fileFlags() []cli.Flag {
	return append([]cli.Flag{
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, KeepSpace: true, Usage: "read manifests from `FILE|DIR|-` (repeatable)"},
		&cli.BoolFlag{Name: "recursive", Aliases: []string{"R"}, Usage: "also read the subdirectories"},
	}, renderFlags()...)
}

// translationFlags returns the flags of the commands that translate manifests, and more.
func translationFlags(more ...cli.Flag) []cli.Flag {
	return slices.Concat(fileFlags(), []cli.Flag{
		projectFlag("put new objects into the project `NAME` (default: the directory's, or the Helm release's)"), selectorFlag(),
		&cli.BoolFlag{Name: kube.AcceptFlag, Usage: "accept policies that are not enforced, and routes without their protection"},
		&cli.StringSliceFlag{Name: "storage-class", Usage: "use a storage class of the cluster for one in the manifests: `NAME=CLASS` (repeatable)"},
	}, more)
}

// session is the state of one command.
type session struct {
	*cli.Context
	deployer *kubedeploy.Deployer
	plan     *kubedeploy.Plan                 // once it is being applied
	planner  func() (*kubedeploy.Plan, error) // makes plan
	warned   map[string]bool
}

func newSession(c *cli.Context) *session {
	s := &session{Context: c, warned: map[string]bool{}}
	s.deployer = &kubedeploy.Deployer{Holder: projectcli.LockHolder(c), CheckTasks: projectcli.TaskChecker(c), OnEvent: s.printEvent,
		LockTimeout: c.Duration("timeout")}
	return s
}

func connect(c *cli.Context) (s *session, err error) {
	s = newSession(c)
	s.deployer.Client, err = c.Client()
	return s, err
}

func (s *session) warnOnce(text string) {
	if !s.warned[text] {
		s.warned[text] = true
		s.Out.Warn("%s", text)
	}
}

// describe returns the name of a job's workload, with its namespace if the plan has several.
func (s *session) describe(namespace, jobID string) string {
	if s.plan == nil {
		return jobID
	}
	name := jobID
	for _, n := range s.plan.Namespaces {
		if o := n.Workload(jobID); n.Name == namespace && o != nil {
			name = o.Ref.String()
		}
	}
	if len(s.plan.Namespaces) > 1 {
		return name + " in " + namespace
	}
	return name
}

func (s *session) printEvent(namespace string, event deploy.Event) {
	switch e := event.(type) {
	case deploy.Warning:
		s.warnOnce(e.String())
	case deploy.LockHeld:
		s.Out.Line("The %s is locked by %s: waiting for it to finish", e.Subject, termfmt.OneLine(cmp.Or(e.Holder, "another command")))
	case deploy.ServiceChanged:
		if e.Status != deploy.ServiceRemoved { // the list of objects says so
			s.Out.Line("%s: %s %s", s.Out.Clock(), s.describe(namespace, e.Service), strings.Replace(string(e.Status), "healthy", "ready", 1))
		}
	case deploy.StepDone:
		switch e.Step {
		case deploy.VolumeDeleted:
			s.Out.Line("Deleted volume %s", e.Name)
		case deploy.VolumeUnregistered:
			s.Out.Line("Unregistered volume %s; its files stay on the file server", e.Name)
		}
	}
}

func (s *session) namespace() (string, error) {
	name := s.Namespace(cluster.DefaultNamespace)
	if name == cluster.AllNamespaces {
		return "", errors.New("select a namespace: this command needs a single one: specify it with -n")
	}
	return name, nil
}

func (s *session) selector() (labelselector.Selector, error) {
	selector, err := labelselector.Parse(s.String("selector"))
	if err != nil {
		return nil, fmt.Errorf("read flag --selector: %w", err)
	}
	return selector, nil
}

// sourceNames returns what -f, -k or --chart name.
func (s *session) sourceNames() []string {
	if name := cmp.Or(s.String("kustomize"), s.String("chart")); name != "" {
		return []string{name}
	}
	return s.StringSlice("filename")
}

// readSource adds the manifests of one of sourceNames.
func (s *session) readSource(reader *manifest.Reader, name, namespace string) (err error) {
	var rendered []byte
	switch {
	case s.String("kustomize") != "":
		rendered, err = s.renderKustomization(name)
	case s.String("chart") != "":
		rendered, err = s.renderChart(name, namespace)
	case name == "-":
		return reader.AddStream("stdin", s.Stdin())
	case cli.IsURL(name):
		return fmt.Errorf("read manifests: -f takes no URL: run `curl -fsSL %s | cluster kube %s -f -`", cli.ShellQuote(name), s.Command.Name)
	default:
		return reader.AddPath(name, s.Bool("recursive"))
	}
	if err != nil {
		return err
	}
	return reader.Add("rendered", rendered)
}

// readDocuments reads the manifests that the flags name. A chart is rendered for the namespace.
func (s *session) readDocuments(namespace string) ([]manifest.Document, error) {
	if err := s.checkSourceFlags(); err != nil {
		return nil, fmt.Errorf("read manifests: %w", err)
	}
	var reader manifest.Reader
	names := s.sourceNames()
	for _, name := range names {
		if err := s.readSource(&reader, name, namespace); err != nil {
			return nil, err
		}
	}
	for _, text := range reader.Warnings {
		s.warnOnce(text)
	}
	selector, err := s.selector()
	documents := slices.DeleteFunc(reader.Documents, func(d manifest.Document) bool { return !selector.Matches(d.Root.Strings("metadata", "labels")) })
	if err == nil && len(documents) == 0 { // as when the command before a pipe has failed
		err = fmt.Errorf("read manifests: found no objects in %s", strings.Join(names, ", "))
	}
	return documents, err
}

// request returns the manifests and the choices that the flags give.
func (s *session) request() (r kubedeploy.Request, err error) {
	namespace, err := s.namespace()
	if err != nil {
		return r, err
	}
	documents, err := s.readDocuments(namespace)
	if err != nil {
		return r, err
	}
	r.Objects, r.Problems = kube.Load(documents, namespace, s.IsSet("namespace") && s.String("chart") == "") // as in Helm
	r.MergeOptions = kube.MergeOptions{Project: s.String("project"), OwnProject: s.String("project") != "", Origin: s.origin(), Accept: s.Bool(kube.AcceptFlag)}
	if r.Project = cmp.Or(r.Project, defaultProject(r.Origin, documents)); !projectfiles.IsName(r.Project) {
		return r, fmt.Errorf("read flag --project %q: use up to 53 lowercase letters, digits, dashes and underscores", cli.TruncateInput(r.Project))
	}
	classes := map[string]string{}
	for _, text := range s.StringSlice("storage-class") {
		name, class, _ := strings.Cut(text, "=")
		if classes[name] = class; class == "" {
			return r, fmt.Errorf("read flag --storage-class %q: expected NAME=CLASS, such as longhorn=replicated", cli.TruncateInput(text))
		}
	}
	for _, objects := range r.Objects {
		for _, o := range objects {
			kube.MapStorageClasses(o, classes)
		}
	}
	return r, nil
}

// origin returns the directory of the first manifest, the kustomization or the chart. It is "" for a stream,
// an archive and a remote source, and for a command without manifests.
func (s *session) origin() string {
	name := cmp.Or(append(s.sourceNames(), "-")...)
	switch path, err := filepath.Abs(name); {
	case name == "-" || err != nil || strings.HasPrefix(filepath.ToSlash(path), "/dev/"):
	case isDirectory(path):
		return path
	case s.IsSet("filename"):
		return filepath.Dir(path)
	}
	return ""
}

// defaultProject returns the name of the Helm release, or else that of the closest directory whose name
// says something.
func defaultProject(dir string, documents []manifest.Document) string {
	name := ""
	for _, d := range documents {
		if d.FromChart {
			name = cmp.Or(name, d.Root.Str("metadata", "labels", "app.kubernetes.io/instance"), d.Root.Str("metadata", "labels", "release"))
		}
	}
	if name == "" && dir != "" {
		return projectfiles.NameOfDirectory(dir)
	}
	return projectfiles.CleanName(name)
}

// parseTargets reads arguments as kubectl does: KIND/NAME…, or KIND[,KIND…] followed by names.
func parseTargets(args []string) (kinds []kube.Kind, refs []kube.Ref, _ error) {
	parseKind := func(text string) (kube.Kind, error) {
		kind, known := kube.ParseKind(text)
		if !known {
			return "", fmt.Errorf("unknown kind %q: use one such as pods, deploy, sts, svc, pvc, cm or secret", cli.TruncateInput(text))
		}
		return kind, nil
	}
	for i, arg := range args {
		first, name, hasName := strings.Cut(arg, "/")
		switch {
		case hasName && kinds == nil:
			kind, err := parseKind(first)
			if refs = append(refs, kube.Ref{Kind: kind, Name: name}); err != nil {
				return nil, nil, err
			}
		case i == 0:
			for text := range strings.SplitSeq(arg, ",") {
				if text == "all" {
					kinds = append(kinds, allKinds...)
					continue
				}
				kind, err := parseKind(text)
				if kinds = append(kinds, kind); err != nil {
					return nil, nil, err
				}
			}
		case kinds == nil || hasName:
			return nil, nil, fmt.Errorf("read argument %q: use either KIND NAME… or KIND/NAME…", cli.TruncateInput(arg))
		default:
			for _, kind := range kinds {
				refs = append(refs, kube.Ref{Kind: kind, Name: arg})
			}
		}
	}
	if len(refs) > 0 {
		kinds = nil
	}
	return kinds, refs, nil
}

// allKinds is what kubectl means by "all".
var allKinds = []kube.Kind{kube.Pod, kube.Service, kube.Deployment, kube.StatefulSet, kube.DaemonSet, kube.ReplicaSet,
	kube.ReplicationController, kube.Job, kube.CronJob, kube.Autoscaler}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
