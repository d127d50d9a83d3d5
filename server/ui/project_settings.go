// This file implements the forms that add a project from Git and edit a project's settings.

package ui

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// projectForm holds the values of both forms.
type projectForm struct {
	key projectKey
	api.ProjectWriteRequest
	credentials api.GitCredentials
	allow       []string
	stored      *api.Project // nil for a new project
}

const ownerNote = "Saving makes you the project’s owner: it deploys with your permissions, for as long as your token is valid."

func addProject(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.require(ctx, api.SubmitJob, cluster.AllNamespaces); err != nil {
		return err
	}
	f := &projectForm{}
	f.Create, f.Settings.Git = true, &api.GitSource{}
	p := formPage{Title: "Add a project from Git", Parent: applicationsLink, Submit: "Add project", Note: ownerNote,
		Groups: []fieldGroup{{Fields: v.projectKeyFields(ctx, &f.key)}}}
	return v.serveProjectForm(ctx, p, f)
}

func editProject(v *pageRequest) (err error) {
	ctx, cancel := v.withTimeout()
	defer cancel()
	f := &projectForm{key: v.project()}
	if err := v.require(ctx, api.SubmitJob, f.key.Namespace); err != nil {
		return err
	}
	if f.stored, _, err = v.Project(ctx, f.key.Name, f.key.query()); err != nil {
		return err
	}
	if f.stored.Settings != nil {
		f.Settings = *f.stored.Settings // the form lacks some of them
	}
	p := formPage{Title: "Settings of " + f.key.Name, Parent: f.key.link(), Submit: "Save", Note: ownerNote, Index: strconv.FormatUint(f.stored.SettingsIndex, 10)}
	return v.serveProjectForm(ctx, p, f)
}

func (pr *pageRequest) serveProjectForm(ctx context.Context, p formPage, f *projectForm) error {
	p.Groups = append(p.Groups, f.groups()...)
	if allowed := convertStrings[string](f.Settings.Allow); pr.isOperator(ctx) {
		f.allow = allowed
		p.Groups = append(p.Groups, optInGroup(&f.allow))
	} else if len(allowed) > 0 {
		p.Note += " " + optInsLost(allowed)
	}
	return pr.serveForm("applications", p, func() error { return pr.saveProject(ctx, f) })
}

func (pr *pageRequest) saveProject(ctx context.Context, f *projectForm) (err error) {
	f.Settings.Allow = convertStrings[api.ProjectOptIn](f.allow)
	if f.credentials.Password = strings.TrimSpace(f.credentials.Password); f.credentials.Password != "" {
		f.Credentials = &f.credentials
	} else if f.credentials.Username != "" {
		return cluster.Errorf(cluster.CodeInvalid, "The username has no access token. Enter both, or neither.")
	}
	if f.stored != nil {
		if f.CheckIndex, err = pr.formNumber("index"); err != nil {
			return err
		}
		if f.CheckIndex != f.stored.SettingsIndex { // the server does not check the index 0
			return cluster.Errorf(cluster.CodeConflict, "The settings were changed after you opened this page. Open them again, and repeat your change.")
		}
	}
	saved, err := pr.WriteProject(ctx, f.key.Name, f.ProjectWriteRequest, f.key.query())
	if err != nil {
		return err
	}
	if f.stored != nil && saved.DeployKey == f.stored.DeployKey {
		saved.DeployKey = ""
	}
	result := resultPage{Title: "Project " + f.key.Name + " was saved", Warnings: saved.Warnings, Next: pageLink{"Go to the project", f.key.Address()},
		Copy: pr.repositoryFields(f.key, saved.DeployKey, saved.WebhookSecret != "")}
	if saved.WebhookSecret != "" {
		result.Text = "Copy the webhook secret now. It is shown only once."
		result.Copy = append(result.Copy, formField{Name: "webhook-secret", Label: "Webhook secret", Value: saved.WebhookSecret, Hint: "GitLab calls it the secret token."})
	}
	if len(result.Copy)+len(result.Warnings) == 0 {
		return pr.redirect(f.key.Address() + "?done=saved")
	}
	return pr.renderResult("applications", result)
}

// groups returns the fields that apply to the project's source.
func (f *projectForm) groups() (all []fieldGroup) {
	s := &f.Settings
	advanced := []formField{{Name: "timeout", Label: "Deployment timeout", Example: "10m", to: &s.Timeout, Hint: "How long a deployment waits for healthy services."}}
	deployment := []formField{{Name: "stateful", Label: "Roll back stateful services", to: &s.RollBackStateful,
		Hint: "when a deployment fails, although they may have migrated the data in their volumes"}}
	if s.Git != nil || f.stored.Source == api.SourceUpload {
		deployment = append(deployment, pruneField(&s.Prune))
	}
	if s.Git != nil {
		all = []fieldGroup{f.repositoryGroup()}
		advanced = append(advanced,
			formField{Name: "interval", Label: "Poll interval", Example: "1m", to: &s.Git.Interval},
			formField{Name: "format", Label: "Format", to: (*string)(&s.Format), Choices: choices("", "Detect", "compose", "Compose", "kubernetes", "Kubernetes manifests", "jobs", "Job files")},
			formField{Name: "files", Label: "Files", to: &s.Files, Hint: "Relative to the path, and separated by commas. The default is the format’s usual files."},
			formField{Name: "profiles", Label: "Compose profiles", to: &s.Profiles},
			formField{Name: "hostkey", Label: "SSH host key", Example: "SHA256:…", to: &s.Git.HostKey, Hint: "If it is empty, the key of the next connection is pinned."},
			formField{Name: "ca", Label: "CA certificate", Multiline: true, to: &s.Git.CACert, Hint: "In PEM format, for an HTTPS server with a private CA."})
	}
	return append(all, fieldGroup{Title: "Deployment", Fields: deployment}, fieldGroup{Title: "Image updates", Collapsed: s.Git != nil, Fields: []formField{
		{Name: "images", Label: "Mode", to: (*string)(&s.Images.Mode), Choices: choices("", "Off", "notify", "Notify of new digests and tags", "apply", "Notify, and apply new digests"),
			Hint: "A new digest of the same tag is applied only after a verified backup of the service’s volumes."},
		{Name: "window", Label: "Window", Example: "Sat,Sun 02:00-05:00 Europe/Berlin", to: &s.Images.Window, Hint: "When digests are applied. The default is any time."},
		{Name: "age", Label: "Minimum age", to: &s.Images.MinAge, Hint: "How long a digest must have been known before it is applied, such as 72h."},
	}}, fieldGroup{Title: "Advanced", Collapsed: true, Fields: advanced})
}

func (f *projectForm) repositoryGroup() fieldGroup {
	git := f.Settings.Git
	token := formField{Name: "token", Label: "HTTPS access token", Secret: true, to: &f.credentials.Password, Hint: "For a private repository. It is stored encrypted, and is never shown again."}
	webhook := formField{Name: "webhook", Label: "Create a webhook secret", to: &f.RotateWebhookSecret, Hint: "to deploy a push without waiting for the next poll"}
	if f.stored != nil {
		token.Hint = "Leave both empty to keep the stored ones. They are dropped if the URL’s host changes."
		if f.stored.HasWebhook {
			webhook.Label, webhook.Hint = "Replace the webhook secret", "which stops the current one from working"
		}
	}
	return fieldGroup{Fields: []formField{
		{Name: "url", Label: "Repository URL", Example: "https://git.example.org/acme/shop.git", Required: true, to: &git.URL, Hint: "HTTPS or SSH. For SSH, the cluster generates a deploy key."},
		{Name: "ref", Label: "Branch or tag", to: &git.Ref, Hint: "The default is the repository’s default branch."},
		{Name: "path", Label: "Path", to: &git.Path, Hint: "The directory with the Compose file, manifests or job files. The default is the root."},
		{Name: "username", Label: "HTTPS username", to: &f.credentials.Username}, token, webhook}}
}

// projectKeyFields returns the fields that name a project.
func (pr *pageRequest) projectKeyFields(ctx context.Context, key *projectKey) []formField {
	namespace := formField{Name: "namespace", Label: "Namespace", Required: true, to: &key.Namespace}
	spaces, _, _ := pr.Namespaces(ctx, api.Query{Stale: true}) // without them the user types the name
	for _, one := range spaces {
		namespace.Choices = append(namespace.Choices, formChoice{Value: one.Name, Label: one.Name})
	}
	key.Namespace = cmp.Or(key.Namespace, cluster.DefaultNamespace)
	return []formField{{Name: "name", Label: "Name", Example: "shop", Required: true, to: &key.Name}, namespace}
}

func pruneField(to *bool) formField {
	return formField{Name: "prune", Label: "Prune", to: to, Hint: "removes the jobs that the source no longer defines, but never volumes"}
}

var optInDescriptions = map[api.ProjectOptIn]string{
	api.OptInRawExec: "tasks without isolation", api.OptInExec: "other drivers that run the host’s binaries", api.OptInPrivileged: "privileged containers",
	api.OptInHostPaths: "mounts of the host’s files", api.OptInHostNamespaces: "the host’s network, processes or IPC", api.OptInDevices: "the host’s devices",
	api.OptInCapabilities: "added Linux capabilities", api.OptInSecurityOpt: "changed security profiles", api.OptInDriverOpts: "mount options of volumes",
	api.OptInMacvlan: "addresses on the host’s LAN", api.OptInOtherProjects: "their volumes, variables and images",
}

// optInGroup returns the fields that only operators see.
func optInGroup(to *[]string) fieldGroup {
	f := formField{Name: "allow", Label: "Allow the project to use", to: to, Hint: "Anyone who can change the source gets this access. Most of it amounts to root on the nodes."}
	for _, optIn := range api.ProjectOptIns() {
		f.Choices = append(f.Choices, formChoice{Value: string(optIn), Label: string(optIn), Description: optInDescriptions[optIn]})
	}
	return fieldGroup{Title: "Opt-ins", Collapsed: true, Fields: []formField{f}}
}

func optInsLost(allowed []string) string {
	return "Only an operator may set opt-ins, so the project loses " + strings.Join(allowed, ", ") + "."
}

func convertStrings[To, From ~string](list []From) (all []To) {
	for _, one := range list {
		all = append(all, To(one))
	}
	return all
}
