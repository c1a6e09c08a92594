package planner

// planner holds the state of one call of Next, which decides the agent's next action for one service. The work is divided into parts, one
// for each subject, such as resizing pods or changing replicas. All parts share the facts, and each part uses only the parts that are
// listed above it.
type planner struct {
	*facts

	guard              guard
	placement          placement
	roomChecker        roomChecker
	fitter             fitter
	podSizer           podSizer
	newPodSizer        newPodSizer
	noteKeeper         noteKeeper
	evictionChecker    evictionChecker
	mover              mover
	explainer          explainer
	repairer           repairer
	booster            booster
	lender             lender
	withdrawer         withdrawer
	scaler             scaler
	sharedField        sharedField
	fieldChanger       fieldChanger
	templateChanger    templateChanger
	resizer            resizer
	starter            starter
	commitmentReporter commitmentReporter
	diagnoser          diagnoser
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
