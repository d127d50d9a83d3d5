package drivers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/builtin"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
)

// openContainers makes the driver of containers: that of an engine, or the one that needs none.
func (s *Set) openContainers(o docker.Config, all *Supervisor) (driver.Driver, error) {
	first := o
	first.Resolvers, first.Neighbours = nil, nil // it only looks, and this agent answers no names yet
	engine, err := docker.New(first)
	if err != nil {
		return nil, err
	}
	share := func(from imagedist.LayerSource) {
		if s.cfg.Images != nil {
			s.cfg.Images.SetLayerSource(from)
		}
	}
	openOwn := func(remark string) (*builtin.Driver, error) {
		own := o
		own.Dir, own.Remark = s.cfg.Dir.Containers(), remark
		made, err := builtin.New(builtin.Config{Docker: own, Processes: Processes{all.Client}})
		if err == nil {
			share(made.Images())
		}
		return made, err
	}
	who, err := s.chooseEngine(o.Options.Engine, func() (string, bool) {
		if state := engine.Fingerprint(context.Background()); state.Detected || installed("dockerd") {
			return docker.EngineDocker, true
		}
		if container.Boxes() != nil {
			return docker.EngineDocker, false // it can do neither, and looks again
		}
		return docker.EngineBuiltIn, true
	}, func() (*engineChange, error) {
		own, err := openOwn("")
		if err != nil {
			return nil, err
		}
		return &engineChange{file: s.cfg.Dir.EngineMigration(), shelves: map[string]engineShelf{docker.EngineDocker: engine, docker.EngineBuiltIn: own}, elsewhere: own.Elsewhere, log: s.cfg.Logger}, nil
	})
	remark := ""
	if errors.Is(err, errStays) && !errors.Is(err, errAstray) {
		s.cfg.Logger.Warn("cannot switch the container engine", "err", err)
		remark, err = err.Error(), nil
	}
	if err != nil {
		return nil, err
	}
	if who != docker.EngineBuiltIn {
		o.Remark = remark
		if engine, err = docker.New(o); err != nil {
			return nil, err
		}
		if given := engine.Exports(); given != nil {
			share(given)
		}
		if s.Migration == nil {
			return engine, nil
		}
		s.Migration.Driver = engine
		return s.Migration, nil
	}
	own, err := openOwn(remark)
	if err != nil {
		return nil, err
	}
	all.raw = append(all.raw, own.Driver)
	if s.Migration != nil {
		s.Migration.Driver = own
		return s.Migration, nil
	}
	if state := own.Fingerprint(context.Background()); !state.Detected {
		s.cfg.Logger.Warn("this node cannot run containers: the built-in runtime is selected but unavailable. Fix the error, or install Docker Engine and set "+
			`engine = "docker" in the docker plugin config`, "err", state.HealthDescription)
	} else if remark == "" {
		s.cfg.Logger.Info("using the built-in container runtime: it is configured, or no Docker Engine was found at the first start")
	}
	return own, nil
}

// engineWithin is how long engines may take to say what they have, while the agent waits to begin.
const engineWithin = time.Minute

// chooseEngine says who runs containers, and has volumes follow where that changes; open prepares that. With an errStays it is the same as before, whatever the
// configuration says. With c.moving nobody runs any until the volumes have come.
func (s *Set) chooseEngine(said string, look func() (string, bool), open func() (*engineChange, error)) (who string, err error) {
	s.Migration = nil
	for {
		var change *engineChange
		who, err = whoRunsContainers(s.cfg.Dir.Engine(), said, look, func(from, to string) (string, error) {
			if _, err := os.Stat(s.cfg.Dir.EngineMigration()); errors.Is(err, fs.ErrNotExist) && (to == "" || to == from) {
				return from, nil
			}
			if change, err = open(); err != nil {
				return from, err
			}
			return s.changeEngine(change, from, to)
		})
		if err != nil || change == nil || s.Migration != nil {
			return who, err
		}
		if err := change.finish(); err != nil {
			return who, fmt.Errorf("finish volume migration: %w", err)
		}
	}
}

// changeEngine takes up a change that was begun, or begins one. It returns who runs containers now.
func (s *Set) changeEngine(change *engineChange, from, to string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), engineWithin)
	defer cancel()
	if who, err := change.begun(ctx); err != nil {
		return cmp.Or(who, from), fmt.Errorf("%w: %w", errStays, err)
	} else if who != "" || to == "" || to == from {
		return cmp.Or(who, from), nil
	}
	if err := container.Boxes(); to == docker.EngineBuiltIn && err != nil {
		return from, keeps(from, to, err)
	}
	move, rest, err := change.begin(ctx, from, to)
	if err != nil {
		return from, err
	}
	if len(rest) > 0 {
		s.Migration = &Migration{change: change, move: move, rest: rest}
		return from, nil
	}
	return to, change.arrive(move)
}

func installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// whoRunsContainers is decided once for a node, and kept in a file: an engine that is away is waited for, and one that comes later changes nothing. What the
// node's configuration says comes first, and is kept too. look says what is here, and whether that is worth keeping. change has another engine take over what there
// is, and says who runs containers then.
func whoRunsContainers(file, said string, look func() (who string, sure bool), change func(from, to string) (string, error)) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the node's container engine selection: %w", err)
	}
	kept := strings.TrimSpace(string(text))
	who, sure := kept, true
	var stays error
	switch {
	case kept != "":
		who, stays = change(kept, said)
	case said != "":
		who = said
	default:
		who, sure = look()
	}
	if !sure || who == kept {
		return who, stays
	}
	if err := datadir.WriteFile(file, who+"\n"); err != nil {
		return "", fmt.Errorf("save the node's container engine selection: %w", err)
	}
	return who, stays
}
