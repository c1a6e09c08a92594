package main

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"

	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// parts are the programs that apply a recommender's sizes, with their addresses and the certificate of their webhook.
type parts struct {
	directory, certificate, key string
	processes                   map[string]*process.Process
	metrics                     []string // the addresses at which those that serve the webhook have their metrics
	releases                    []func()
}

// newParts borrows the kubelets' certificate, which is valid for any port on loopback.
func newParts(k *kubelets) (*parts, error) {
	key, err := x509.MarshalPKCS8PrivateKey(k.servers[0].TLS.Certificates[0].PrivateKey)
	if err != nil {
		return nil, err
	}
	directory, err := os.MkdirTemp("", "tidemark-peer-")
	if err != nil {
		return nil, err
	}
	p := &parts{
		directory: directory, certificate: filepath.Join(directory, "tls.crt"), key: filepath.Join(directory, "tls.key"),
		processes: map[string]*process.Process{},
	}
	return p, errors.Join(
		os.WriteFile(p.certificate, []byte(k.certificate()), 0o600),
		os.WriteFile(p.key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
}

// reserve fills in free addresses.
func (p *parts) reserve(addresses ...*string) error {
	for _, address := range addresses {
		free, release, err := porttest.Bind()
		if err != nil {
			return err
		}
		*address, p.releases = free, append(p.releases, release)
	}
	return nil
}

func (p *parts) start(name string, env []string, args ...string) error {
	directory := filepath.Join(p.directory, name)
	if err := os.Mkdir(directory, 0o700); err != nil {
		return err
	}
	started, err := startProcess(directory, env, args...)
	if err != nil {
		return err
	}
	p.processes[name] = started
	return nil
}

// pidsBeside returns the PIDs of the parts and of their recommender.
func (p *parts) pidsBeside(recommender contender) map[string]int {
	pids := recommender.pids()
	for name, running := range p.processes {
		pids[name] = running.PID()
	}
	return pids
}

func (p *parts) stop(failure error) {
	for _, running := range p.processes {
		stopProcess(running, failure)
	}
	for _, release := range p.releases {
		release()
	}
	os.RemoveAll(p.directory)
}
