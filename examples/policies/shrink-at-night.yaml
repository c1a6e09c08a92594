# Services may grow at any time, but shrink only at night and on weekends, and by at most a quarter.
defaults:
  mode: enforce
  max_change: {down: 25%}
  lower_hours:
    - {from: "22:00", to: "06:00", zone: Europe/Berlin}
    - {days: [sat, sun], zone: Europe/Berlin}
