package planner

// planner holds the state of one call of Next, which decides the agent's next action for one service. The work is divided into parts, one
// for each subject, such as resizing pods or changing replicas. A service is one container of a workload, with all its replicas. All parts
// share the facts, which are the snapshot of the cluster, the server's recommendation and what follows from the two. Each part uses only
// the parts that are listed above it.
type planner struct {
	*facts

	guard              guard              // checks the preconditions of a change
	placement          placement          // says on which nodes a new pod could run
	roomChecker        roomChecker        // checks a size against nodes, quotas and LimitRanges
	fitter             fitter             // cuts a size to what those allow
	podSizer           podSizer           // chooses the size of each running pod
	newPodSizer        newPodSizer        // chooses the size of new pods
	noteKeeper         noteKeeper         // updates the note, the agent's annotation on the workload
	evictionChecker    evictionChecker    // decides whether a pod may be evicted
	mover              mover              // evicts a pod that cannot grow where it is
	explainer          explainer          // says why a change was applied only in part
	repairer           repairer           // helps a pod whose new memory limit has not taken effect
	booster            booster            // handles the extra CPU that a pod has while it starts
	lender             lender             // handles temporary CPU for a surge of load
	withdrawer         withdrawer         // takes back resizes that a kubelet does not apply
	scaler             scaler             // changes the number of replicas
	sharedField        sharedField        // handles a field of a custom resource that sizes several services
	fieldChanger       fieldChanger       // writes a size into a custom resource
	templateChanger    templateChanger    // writes a size into the pod template
	resizer            resizer            // resizes pods in place
	starter            starter            // helps pods that cannot start with the agent's size
	commitmentReporter commitmentReporter // tells other services which capacity this one depends on
	diagnoser          diagnoser          // describes the service's problems for people
}

func newPlanner(f *facts) *planner {
	p := &planner{facts: f}
	p.guard = guard{f}
	p.placement = placement{f}
	p.roomChecker = roomChecker{f, &p.placement}
	p.fitter = fitter{f, &p.placement, &p.roomChecker}
	p.podSizer = podSizer{f, &p.guard, &p.fitter}
	p.newPodSizer = newPodSizer{f, &p.placement, &p.fitter, &p.podSizer}
	p.noteKeeper = noteKeeper{f, &p.guard, &p.placement, &p.fitter, &p.newPodSizer}
	p.evictionChecker = evictionChecker{f, &p.guard, &p.placement, &p.roomChecker}
	p.mover = mover{f, &p.fitter, &p.evictionChecker}
	p.explainer = explainer{f, &p.placement, &p.evictionChecker, &p.mover}
	p.repairer = repairer{f, &p.evictionChecker, &p.explainer}
	p.booster = booster{f, &p.placement}
	p.lender = lender{f, &p.roomChecker, &p.podSizer, &p.explainer}
	p.withdrawer = withdrawer{f, &p.fitter, &p.podSizer, &p.noteKeeper}
	p.scaler = scaler{f, &p.guard, &p.explainer}
	p.sharedField = sharedField{f}
	p.fieldChanger = fieldChanger{f, &p.guard, &p.fitter, &p.scaler, &p.sharedField}
	p.templateChanger = templateChanger{f, &p.guard, &p.fitter, &p.podSizer, &p.fieldChanger}
	p.resizer = resizer{f, &p.guard, &p.placement, &p.fitter, &p.podSizer, &p.noteKeeper, &p.explainer, &p.withdrawer, &p.templateChanger}
	p.starter = starter{f, &p.placement, &p.roomChecker, &p.evictionChecker, &p.withdrawer, &p.fieldChanger, &p.templateChanger}
	p.commitmentReporter = commitmentReporter{f, &p.roomChecker}
	p.diagnoser = diagnoser{f, &p.podSizer, &p.starter}
	return p
}
