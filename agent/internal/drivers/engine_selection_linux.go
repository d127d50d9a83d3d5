// This file selects Docker Engine or the built-in runtime.

package drivers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/builtin"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
)

// openContainers creates the container driver, for Docker Engine or for the built-in runtime.
func (s *Set) openContainers(o docker.Config, sup *Supervisor) (driver.Driver, error) {
	probeConfig := o
	probeConfig.Resolvers, probeConfig.Neighbours = nil, nil // this driver only detects the engine, and DNS is not running yet
	engine, err := docker.New(probeConfig)
	if err != nil {
		return nil, err
	}
	share := func(from imagedist.LayerSource) {
		if s.cfg.Images != nil {
			s.cfg.Images.SetLayerSource(from)
		}
	}
	resolveWith := func(runtime imagedist.Resolver) {
		if s.cfg.Images != nil {
			s.cfg.Images.SetResolver(runtime)
		}
	}
	keepStandbyIn := func(runtime imagedist.StandbyRuntime) {
		if s.cfg.Images != nil && !o.Options.DisableStandbyImages {
			s.Standby.SetRuntime(runtime)
		}
	}
	openBuiltin := func(remark string) (*builtin.Driver, error) {
		builtinDriver := o
		builtinDriver.Dir, builtinDriver.Remark = s.cfg.Dir.Containers(), remark
		drv, err := builtin.New(builtin.Config{Docker: builtinDriver, Processes: Processes{sup.Client}})
		if err == nil {
			share(drv.Images())
		}
		return drv, err
	}
	engineName, err := s.chooseEngine(o.Options.Engine, func() (string, bool) {
		if state := engine.Fingerprint(context.Background()); state.Detected || isInstalled("dockerd") {
			return docker.EngineDocker, true
		}
		if container.Supported() != nil {
			return docker.EngineDocker, false // neither is available: detect again at the next start
		}
		return docker.EngineBuiltIn, true
	}, func() (*migrator, error) {
		builtinDriver, err := openBuiltin("")
		if err != nil {
			return nil, err
		}
		return &migrator{file: s.cfg.Dir.EngineMigration(), stores: map[string]volumeStore{docker.EngineDocker: engine, docker.EngineBuiltIn: builtinDriver}, setUnmigrated: builtinDriver.SetEngineVolumes, log: s.cfg.Logger}, nil
	})
	remark := ""
	if errors.Is(err, errEngineUnchanged) && !errors.Is(err, errVolumeMisplaced) {
		s.cfg.Logger.Warn("cannot switch the container engine", "err", err)
		remark, err = err.Error(), nil
	}
	if err != nil {
		return nil, err
	}
	if o.Logins != nil { // after a switch of engines, the other engine still has its images
		o.Logins.Dir = filepath.Join(o.Logins.Dir, engineName)
	}
	if engineName != docker.EngineBuiltIn {
		o.Remark = remark
		if engine, err = docker.New(o); err != nil {
			return nil, err
		}
		resolveWith(engine)
		if exports := engine.Exports(); exports != nil {
			share(exports)
			keepStandbyIn(engine)
		}
		if s.Migration == nil {
			return engine, nil
		}
		s.Migration.Driver = engine
		return s.Migration, nil
	}
	builtinDriver, err := openBuiltin(remark)
	if err != nil {
		return nil, err
	}
	resolveWith(builtinDriver)
	keepStandbyIn(builtinDriver)
	sup.processDrivers = append(sup.processDrivers, builtinDriver.Driver)
	if s.Migration != nil {
		s.Migration.Driver = builtinDriver
		return s.Migration, nil
	}
	if state := builtinDriver.Fingerprint(context.Background()); !state.Detected {
		s.cfg.Logger.Warn("this node cannot run containers: the built-in runtime is selected but unavailable. Fix the error, or install Docker Engine and set "+
			`engine = "docker" in the docker plugin config`, "err", state.HealthDescription)
	} else if remark == "" {
		s.cfg.Logger.Info("using the built-in container runtime: it is configured, or no Docker Engine was found at the first start")
	}
	return builtinDriver, nil
}

// engineTimeout limits the engine queries that delay the agent's start.
const engineTimeout = time.Minute

// chooseEngine returns the engine to use, and migrates volumes with the migrator from open if the
// engine changes. With errEngineUnchanged, it returns the previous engine despite the
// configuration. If it sets s.Migration, no container can start until the volumes are copied.
func (s *Set) chooseEngine(configured string, detect func() (string, bool), open func() (*migrator, error)) (engineName string, err error) {
	s.Migration = nil
	for {
		var mg *migrator
		engineName, err = selectEngine(s.cfg.Dir.Engine(), configured, detect, func(from, to string) (string, error) {
			if _, err := os.Stat(s.cfg.Dir.EngineMigration()); errors.Is(err, fs.ErrNotExist) && (to == "" || to == from) {
				return from, nil
			}
			if mg, err = open(); err != nil {
				return from, err
			}
			return s.changeEngine(mg, from, to)
		})
		if err != nil || mg == nil || s.Migration != nil {
			return engineName, err
		}
		if err := mg.finish(); err != nil {
			return engineName, fmt.Errorf("finish volume migration: %w", err)
		}
	}
}

// changeEngine resumes an interrupted migration or starts one. It returns the engine to use now.
func (s *Set) changeEngine(mg *migrator, from, to string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
	defer cancel()
	if engineName, err := mg.resume(ctx); err != nil {
		return cmp.Or(engineName, from), fmt.Errorf("%w: %w", errEngineUnchanged, err)
	} else if engineName != "" || to == "" || to == from {
		return cmp.Or(engineName, from), nil
	}
	if err := container.Supported(); to == docker.EngineBuiltIn && err != nil {
		return from, unchangedError(from, to, err)
	}
	move, toCopy, err := mg.begin(ctx, from, to)
	if err != nil {
		return from, err
	}
	if len(toCopy) > 0 {
		s.Migration = &Migration{migrator: mg, state: move, toCopy: toCopy}
		return from, nil
	}
	return to, mg.commit(move)
}

func isInstalled(binary string) bool {
	_, err := exec.LookPath(binary)
	return err == nil
}

// selectEngine returns the node's container engine. The choice is made once and saved in file, so a
// stopped engine is waited for and an engine that is installed later changes nothing. A configured
// engine takes precedence, and is saved too. detect returns the available engine and whether that
// choice is final. migrate hands over to another engine and returns the one to use afterwards.
func selectEngine(file, configured string, detect func() (engineName string, final bool), migrate func(from, to string) (string, error)) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the node's container engine selection: %w", err)
	}
	saved := strings.TrimSpace(string(text))
	engineName, final := saved, true
	var unchanged error
	switch {
	case saved != "":
		engineName, unchanged = migrate(saved, configured)
	case configured != "":
		engineName = configured
	default:
		engineName, final = detect()
	}
	if !final || engineName == saved {
		return engineName, unchanged
	}
	if err := datadir.WriteFile(file, engineName+"\n"); err != nil {
		return "", fmt.Errorf("save the node's container engine selection: %w", err)
	}
	return engineName, unchanged
}
