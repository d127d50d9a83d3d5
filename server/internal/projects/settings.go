// This file validates and stores a project's settings.

package projects

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/crypto/ssh"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/giturl"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects/imageupdate"
	"github.com/cluster/cluster/server/vars"
)

// The defaults and limits of settings.
const (
	defaultPollInterval, minPollInterval   = time.Minute, time.Second
	defaultImageInterval, minImageInterval = 6 * time.Hour, time.Minute
	maxTimeout                             = time.Hour
	maxSettingsBytes                       = 32 << 10
)

var (
	namePattern = lazy.Regexp(`^[a-z0-9][a-z0-9_-]{0,62}$`)
	refPattern  = lazy.Regexp(`^[^-\s\x00-\x1f~^:?*\[\\+][^\s\x00-\x1f~^:?*\[\\]*$`)
)

// CheckName validates the name of a project with settings. The rules are those of Compose.
func CheckName(name string) error {
	if !namePattern().MatchString(name) {
		return cluster.Errorf(cluster.CodeInvalid, "invalid project name %.70q: use 1 to 63 lowercase letters, digits, dashes and underscores, "+
			"starting with a letter or digit", name)
	}
	return nil
}

// gitServer is the part of a repository's URL that credentials belong to.
type gitServer struct{ scheme, host string }

func parseGitURL(text string) (gitServer, error) {
	u, err := giturl.Parse(text)
	if err != nil {
		return gitServer{}, err
	}
	if _, hasPassword := u.User.Password(); hasPassword || u.RawQuery+u.Fragment != "" {
		return gitServer{}, errors.New("the repository's URL must have no password, query or fragment, because users can read it: " +
			"give the token and the ref separately")
	}
	return gitServer{u.Scheme, strings.ToLower(u.Host)}, nil
}

// cutUsername removes the user name from an HTTP URL, and returns it. It can be a token, so it is stored
// with the credentials.
func cutUsername(g *api.GitSource) (name string) {
	u, err := giturl.Parse(g.URL)
	if err != nil || u.Scheme == "ssh" || u.User == nil {
		return ""
	}
	if _, hasPassword := u.User.Password(); !hasPassword { // otherwise the URL is refused
		name, u.User = u.User.Username(), nil
		g.URL = u.String()
	}
	return name
}

// server returns the zero value for a project without a repository.
func (p *Project) server() (s gitServer) {
	if p.Source() == api.SourceGit {
		s, _ = parseGitURL(p.Settings.Git.URL)
	}
	return s
}

// cleanPath returns a path inside the source in its clean form. The root is "".
func cleanPath(name string) (string, error) {
	switch clean := path.Clean(strings.TrimPrefix(name, "/")); {
	case clean == ".":
		return "", nil
	case !fs.ValidPath(clean) || strings.ContainsFunc(clean, unicode.IsControl):
		return "", fmt.Errorf("invalid path %.100q: it must stay inside the project's source", name)
	default:
		return clean, nil
	}
}

func normalizeGit(g *api.GitSource) error {
	server, err := parseGitURL(g.URL)
	if err != nil {
		return err
	}
	if g.Path, err = cleanPath(g.Path); err != nil {
		return err
	}
	switch {
	case g.Ref != "" && (!refPattern().MatchString(g.Ref) || strings.Contains(g.Ref, "..")):
		return fmt.Errorf("%.100q is not a valid branch, tag or commit", g.Ref)
	case g.Interval != 0 && g.Interval < minPollInterval:
		return fmt.Errorf("the poll interval must be at least %s", minPollInterval)
	case g.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(g.CACert)):
		return errors.New("the CA certificate is not in PEM format")
	case g.HostKey == "":
		return nil
	case server.scheme != "ssh":
		return errors.New("a host key only applies to an SSH URL")
	}
	g.HostKey, err = normalizeHostKey(g.HostKey)
	return err
}

// normalizeHostKey accepts a fingerprint, a public key, or a line of ssh-keyscan.
func normalizeHostKey(text string) (string, error) {
	if text = strings.TrimSpace(text); strings.HasPrefix(text, "SHA256:") && len(text) == len("SHA256:")+43 {
		return text, nil
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(text)) // it takes a leading host name for options
	if err != nil {
		return "", errors.New("invalid host key: use a fingerprint such as SHA256:…, or a line that ssh-keyscan prints")
	}
	return authorizedKey(key), nil
}

func authorizedKey(key ssh.PublicKey) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

func checkFormat(f api.ProjectFormat) error {
	if !slices.Contains([]api.ProjectFormat{"", api.FormatCompose, api.FormatKubernetes, api.FormatJobs}, f) {
		return fmt.Errorf("unknown format %.40q: use compose, kubernetes or jobs", f)
	}
	return nil
}

func checkOptIns(all []api.ProjectOptIn) error {
	for _, o := range all {
		if !slices.Contains(api.ProjectOptIns(), o) {
			return fmt.Errorf("unknown opt-in %.40q: use one of %s", o, strings.Trim(fmt.Sprint(api.ProjectOptIns()), "[]"))
		}
	}
	return nil
}

func checkImagePolicy(p api.ImageUpdatePolicy) error {
	switch {
	case p.Mode != "" && p.Mode != api.ImagesNotify && p.Mode != api.ImagesApply:
		return fmt.Errorf("unknown mode %.40q for image updates: use notify or apply", p.Mode)
	case p.Interval != 0 && p.Interval < minImageInterval:
		return fmt.Errorf("the interval of image checks must be at least %s, because registries limit requests", minImageInterval)
	case p.MinAge < 0:
		return errors.New("the minimum age of an image must not be negative")
	}
	_, err := imageupdate.ParseWindow(p.Window)
	for _, service := range slices.Sorted(maps.Keys(p.Versions)) {
		err = cmp.Or(err, imageupdate.CheckConstraint(p.Versions[service]))
	}
	return err
}

func normalize(s *api.ProjectSettings) error {
	if s.Timeout < 0 || s.Timeout > maxTimeout {
		return fmt.Errorf("the timeout must be positive, and at most %s", maxTimeout)
	}
	if s.Git != nil {
		if err := normalizeGit(s.Git); err != nil {
			return err
		}
	}
	for _, name := range s.Files {
		if s.Git == nil || path.IsAbs(name) || !fs.ValidPath(path.Join(s.Git.Path, name)) {
			return fmt.Errorf("invalid file %.100q: it must be a relative path in the project's repository", name)
		}
	}
	s.Allow = slices.Compact(slices.Sorted(slices.Values(s.Allow)))
	return cmp.Or(checkFormat(s.Format), checkOptIns(s.Allow), checkImagePolicy(s.Images))
}

// Write stores new settings and their owner. The caller has checked that it may set the opt-ins.
// webhookSecret is used if the request asks for one.
func (e *Edit) Write(sealer vars.Sealer, r api.ProjectWriteRequest, owner api.ProjectOwner, webhookSecret string) (response api.ProjectWriteResponse, err error) {
	fail := func(code cluster.Code, err error) (api.ProjectWriteResponse, error) {
		return response, cluster.Errorf(code, "write project %q: %w", e.Name, err)
	}
	if err := CheckName(e.Name); err != nil {
		return response, err
	}
	if text, err := json.Marshal(r); err != nil || len(text) > maxSettingsBytes {
		return fail(cluster.CodeTooLarge, fmt.Errorf("its settings exceed the limit of %d KB", maxSettingsBytes>>10))
	}
	settings, username := r.Settings, ""
	if settings.Git != nil {
		settings.Git = new(*settings.Git)
		username = cutUsername(settings.Git)
	}
	switch err := normalize(&settings); {
	case err != nil:
		return fail(cluster.CodeInvalid, err)
	case username != "" && r.Credentials != nil && cmp.Or(r.Credentials.Username, username) != username:
		return fail(cluster.CodeInvalid, errors.New("the URL and the credentials have different user names: remove one"))
	case r.Create && e.Source() == api.SourceGit:
		return fail(cluster.CodeRejected, fmt.Errorf("it has a repository already: change it with `%s`", e.Command("update")))
	case r.CheckIndex != 0 && r.CheckIndex != e.Version:
		return fail(cluster.CodeRejected, errors.New("another user has changed its settings meanwhile: read them, and try again"))
	case r.RotateWebhookSecret && settings.Git == nil:
		return fail(cluster.CodeInvalid, errors.New("a webhook needs a repository"))
	}
	stored, err := e.openSecrets(sealer)
	if err != nil {
		return response, err
	}
	before := *e.Project
	e.setSettings(settings, owner)
	e.Paused = e.Paused || r.Paused
	if stored.SuppliedBy != nil && settings.Git != nil && r.Credentials == nil && !e.keepsCredentials(&before, stored) {
		stored.GitCredentials, stored.SuppliedBy = api.GitCredentials{}, nil
		response.Warnings = append(response.Warnings, "the stored credentials were for another repository, so they were deleted")
	}
	if settings.Git != nil && e.server() == before.server() {
		settings.Git.HostKey = cmp.Or(settings.Git.HostKey, before.Settings.Git.HostKey)
	}
	if settings.Git == nil {
		stored = secrets{}
	} else {
		e.UploadID = ""
	}
	if before.Source() != api.SourceGit || settings.Git == nil || before.Settings.Git.URL != settings.Git.URL || before.Settings.Git.Ref != settings.Git.Ref {
		e.Fetch, e.HeldCommit = FetchStatus{}, ""
	}
	if r.RotateWebhookSecret {
		stored.WebhookSecret, response.WebhookSecret = webhookSecret, webhookSecret
	}
	if err := e.setCredentials(&stored, r.Credentials); err != nil {
		return fail(cluster.CodeInvalid, err)
	}
	if username != "" {
		stored.Username, stored.SuppliedBy = username, cmp.Or(stored.SuppliedBy, new(e.Owner))
	}
	if e.server().scheme == "http" && stored.Password != "" {
		response.Warnings = append(response.Warnings, "the token is sent unencrypted: use an https:// URL")
	}
	response.DeployKey, e.HasWebhook = e.DeployKey, stored.WebhookSecret != ""
	e.Secrets, err = seal(sealer, recordKey(e.Key), stored)
	return response, err
}

// keepsCredentials reports whether supplied credentials stay with a new URL. Another server must not receive a
// password or a user name, which can be a token. Another user must not read further repositories with them.
func (e *Edit) keepsCredentials(before *Project, stored secrets) bool {
	if e.Settings.Git.URL == before.Settings.Git.URL {
		return true
	}
	return (stored.Username+stored.Password == "" || e.server() == before.server()) && (e.Owner.Token == "" || e.Owner.Token == stored.SuppliedBy.Token)
}

// WriteResponse returns the response of Write again, for a retry. p can be nil.
func (p *Project) WriteResponse(sealer vars.Sealer, r api.ProjectWriteRequest) (response api.ProjectWriteResponse, err error) {
	if p == nil {
		return response, nil
	}
	stored, err := p.openSecrets(sealer)
	if response.DeployKey = p.DeployKey; r.RotateWebhookSecret {
		response.WebhookSecret = stored.WebhookSecret
	}
	return response, err
}

// setSettings replaces the settings and the owner, and cancels the runs that were queued for the old ones.
func (e *Edit) setSettings(settings api.ProjectSettings, owner api.ProjectOwner) {
	// The index keeps a project that is deleted and added again from repeating a version.
	e.Settings, e.Owner, e.Version = &settings, owner, max(e.Version, e.sn.Index())+1
	e.Interruptions, e.InterruptedSince = 0, time.Time{}
	if settings.Images.Mode == "" {
		e.Updates, e.UncheckedImages = nil, nil
	}
	for i := range e.Runs {
		if run := &e.Runs[i]; run.State == api.RunPending && !run.plansUpload() {
			e.finish(run, api.ProjectRunResult{State: api.RunCanceled, Message: "the project's settings have changed"})
		}
	}
}

// setCredentials applies the requested credentials, and gives an SSH repository a deploy key.
func (e *Edit) setCredentials(stored *secrets, requested *api.GitCredentials) error {
	isSSH := e.server().scheme == "ssh"
	if c := requested; c != nil {
		switch {
		case e.Source() != api.SourceGit && *c != api.GitCredentials{}:
			return errors.New("credentials need a repository")
		case isSSH && c.Username+c.Password != "":
			return errors.New("an SSH URL uses a deploy key: omit the username and token, or use an https:// URL")
		case !isSSH && c.SSHKey != "":
			return errors.New("an SSH key needs an SSH URL, such as git@HOST:PATH")
		}
		if stored.GitCredentials, stored.SuppliedBy = *c, nil; *c != (api.GitCredentials{}) {
			stored.SuppliedBy = new(e.Owner)
		}
	}
	if e.DeployKey = ""; !isSSH {
		stored.SSHKey = ""
		return nil
	}
	if stored.SSHKey == "" {
		stored.SuppliedBy = nil
		_, private, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			return err
		}
		block, err := ssh.MarshalPrivateKey(private, "")
		if err != nil {
			return err
		}
		stored.SSHKey = string(pem.EncodeToMemory(block))
	}
	signer, err := ssh.ParsePrivateKey([]byte(stored.SSHKey))
	if err != nil {
		return errors.New("the SSH key is not a private key without a passphrase: omit it to get a generated deploy key")
	}
	e.DeployKey = authorizedKey(signer.PublicKey()) + " cluster-project-" + e.Name
	return nil
}

// checkUpload validates an upload.
func checkUpload(u *api.ProjectUpload) error {
	size := 0
	for _, texts := range []map[string]string{u.Files, u.Env} {
		for name, text := range texts {
			size += len(name) + len(text)
		}
	}
	if size > api.MaxUploadBytes || len(u.Files) > api.MaxUploadFiles {
		return cluster.Errorf(cluster.CodeTooLarge, "the source exceeds the limit of %d KB or %d files: deploy it from Git, or with the CLI",
			api.MaxUploadBytes>>10, api.MaxUploadFiles)
	}
	if len(u.Files) == 0 {
		return cluster.Errorf(cluster.CodeInvalid, "the source has no files")
	}
	for name := range u.Files {
		if clean, err := cleanPath(name); err != nil || clean != name || name == "" {
			return cluster.Errorf(cluster.CodeInvalid, "invalid file name %.100q: use a relative path such as compose.yaml", name)
		}
	}
	if err := checkFormat(u.Format); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "%w", err)
	}
	return nil
}
