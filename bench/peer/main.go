// Peer measures Tidemark beside the last release and the Vertical Pod Autoscaler, on a real API server whose kubelets and
// metrics-server are played. Each contender gets the same fleet, 8 days of history and the same OOM kills.
//
// First the recommenders run alone, in turn. Then Tidemark and VPA run with all their parts, and resize the pods. Last, Tidemark
// reads a fleet from a real Prometheus instead.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// These are the names of the contenders.
const (
	thisBuild      = "tidemark"
	lastRelease    = "release"
	vpaRecommender = "vpa"
	wholeTidemark  = "whole-tidemark"
	wholeVPA       = "whole-vpa"
	withPrometheus = "prometheus"
)

var allContenders = []string{thisBuild, lastRelease, vpaRecommender, wholeTidemark, wholeVPA, withPrometheus}

type options struct {
	tidemark, release, vpa, vpaCRDs string
	repository, out, launcher       string
	contenders                      []string
	workloads, prometheusWorkloads  int
	podsPerNode, kills              int
	duration                        time.Duration
	sizings, burst, atOnce          bool
}

func main() {
	var o options
	flag.StringVar(&o.tidemark, "tidemark", "", "the program of this build")
	flag.StringVar(&o.release, "release", "", "the program of the last release")
	flag.StringVar(&o.vpa, "vpa", "", "the folder with VPA's recommender, updater and admission-controller")
	flag.StringVar(&o.vpaCRDs, "vpa-crds", "", "the file with VPA's CustomResourceDefinitions")
	flag.StringVar(&o.repository, "repository", "..", "the root of the repository, which has the recorded scrapes")
	flag.StringVar(&o.out, "out", "", "the file for the result")
	flag.StringVar(&o.launcher, "launcher", "", "a command that gives Tidemark the chart's memory limit, such as systemd-run --user --scope -p MemoryMax=2G")
	flag.IntVar(&o.workloads, "workloads", 3000, "how many workloads of three pods there are")
	flag.IntVar(&o.prometheusWorkloads, "prometheus-workloads", 1000, "the most workloads that Prometheus scrapes")
	flag.IntVar(&o.podsPerNode, "pods-per-node", 30, "how many pods each node runs")
	flag.IntVar(&o.kills, "kills", 21, "how many OOM kills each contender gets")
	flag.DurationVar(&o.duration, "duration", 2*time.Minute, "how long each contender is measured, in whole minutes")
	flag.BoolVar(&o.sizings, "sizings", false, "measure the Sizings of this build, in place of its other figures")
	flag.BoolVar(&o.burst, "burst", false, "measure the webhooks while a Deployment grows to 500 pods, in place of the other figures")
	flag.BoolVar(&o.atOnce, "at-once", false, "send all OOM kills at the beginning, instead of spreading them over the duration")
	contenders := flag.String("contenders", strings.Join(allContenders, ","), "which contenders run")
	flag.Parse()
	o.contenders, o.prometheusWorkloads = strings.Split(*contenders, ","), min(o.workloads, o.prometheusWorkloads)
	log.SetFlags(log.Ltime)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func (o options) check() error {
	for _, name := range o.contenders {
		if !slices.Contains(allContenders, name) {
			return fmt.Errorf("--contenders: %q is none of %s", name, strings.Join(allContenders, ", "))
		}
	}
	if o.kills < 1 || o.kills > o.prometheusWorkloads {
		return errors.New("--kills must be between 1 and the number of workloads")
	}
	if o.podsPerNode < 1 {
		return errors.New("--pods-per-node must be at least 1")
	}
	if o.duration <= 0 || o.duration%time.Minute != 0 {
		return errors.New("--duration must be whole minutes, because every contender does some of its work once a minute")
	}
	return nil
}

func (o options) runs(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(o.contenders, name) })
}

func run(ctx context.Context, o options) error {
	if err := o.check(); err != nil {
		return err
	}
	if o.burst {
		return measureBursts(ctx, o)
	}
	if o.sizings {
		return withCluster(ctx, o, newFleet(o.workloads, o.podsPerNode), func(c *cluster) error { return measureSizings(ctx, o, c) })
	}
	r := &report{file: o.out, CPUs: runtime.NumCPU(), PodsPerNode: o.podsPerNode, Launcher: o.launcher, Contenders: map[string]*figures{}}
	if o.runs(thisBuild, lastRelease, vpaRecommender) {
		err := withCluster(ctx, o, newFleet(o.workloads, o.podsPerNode), func(c *cluster) error { return runRecommenders(ctx, o, c, r) })
		if err != nil {
			return err
		}
	}
	if o.runs(wholeTidemark) {
		r.add(ctx, wholeTidemark, func() (*figures, error) { return runWhole(ctx, o, sizeByAgent, measureWholeTidemark) })
	}
	if o.runs(wholeVPA) {
		r.add(ctx, wholeVPA, func() (*figures, error) { return runWhole(ctx, o, func(*workload) {}, measureWholeVPA) })
	}
	if o.runs(withPrometheus) {
		r.add(ctx, withPrometheus, func() (*figures, error) { return measureWithPrometheus(ctx, o) })
	}
	return errors.Join(r.failures, ctx.Err())
}

// withCluster runs a control plane and the kubelets of a fleet, for as long as a function does.
func withCluster(ctx context.Context, o options, f *fleet, use func(*cluster) error) error {
	k, err := startKubelets(o.repository, f)
	if err != nil {
		return err
	}
	defer k.close()
	c, err := startCluster(f, k)
	if err != nil {
		return fmt.Errorf("start the control plane: %w", err)
	}
	defer c.close()
	if err := c.populate(ctx); err != nil {
		return fmt.Errorf("create the fleet: %w", err)
	}
	return use(c)
}

func runRecommenders(ctx context.Context, o options, c *cluster, r *report) error {
	if err := c.measureIdle(ctx); err != nil {
		return err
	}
	r.Idle = c.idle
	if o.runs(thisBuild) {
		r.add(ctx, thisBuild, func() (*figures, error) { return measureOnCluster(ctx, o, o.tidemark, c) })
	}
	if o.runs(lastRelease) {
		r.add(ctx, lastRelease, func() (*figures, error) { return measureOnCluster(ctx, o, o.release, c) })
	}
	// VPA is last, because its objects stay in the API server.
	if o.runs(vpaRecommender) {
		r.add(ctx, vpaRecommender, func() (*figures, error) { return measureVPA(ctx, o, c) })
	}
	return nil
}

// runWhole gives a contender that resizes pods a cluster of its own, with Deployments that it has sized already.
func runWhole(
	ctx context.Context, o options, size func(*workload), measure func(context.Context, options, *cluster) (*figures, error),
) (f *figures, err error) {
	sized := newFleet(o.workloads, o.podsPerNode)
	sized.template = oversizedResources()
	for _, w := range sized.workloads {
		w.kind = deployment
		size(w)
	}
	err = withCluster(ctx, o, sized, func(c *cluster) (err error) {
		if err := c.measureIdle(ctx); err != nil {
			return err
		}
		f, err = measure(ctx, o, c)
		return err
	})
	return f, err
}
