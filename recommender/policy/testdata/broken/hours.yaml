policies:
  - name: gold
    services: prod/*
    lower_hours:
      - {days: [mon-fry, someday, [tue]], from: "25:00", to: 6pm, zone: Europe/Bonn}
      - {days: [], zone: Local}
      - {zone: ""}
      - always
# Problems:
# 5:17: policies[0].lower_hours[0].days[0]: "mon-fry" is not a day: write sun, mon, tue, wed, thu, fri or sat, or a range such as mon-fri
# 5:26: policies[0].lower_hours[0].days[1]: "someday" is not a day: write sun, mon, tue, wed, thu, fri or sat, or a range such as mon-fri
# 5:35: policies[0].lower_hours[0].days[2]: "" is not a day: write sun, mon, tue, wed, thu, fri or sat, or a range such as mon-fri
# 5:49: policies[0].lower_hours[0].from: "25:00" is not a time of day: write one from "00:00" to "24:00"
# 5:62: policies[0].lower_hours[0].to: "6pm" is not a time of day: write one from "00:00" to "24:00"
# 5:73: policies[0].lower_hours[0].zone: "Europe/Bonn" is not a time zone: write UTC or one such as Europe/Berlin
# 6:26: policies[0].lower_hours[1].zone: "Local" is not a time zone: write UTC or one such as Europe/Berlin
# 7:16: policies[0].lower_hours[2].zone: "" is not a time zone: write UTC or one such as Europe/Berlin
# 8:9: policies[0].lower_hours[3]: is a single value: write fields, such as {days: ...}
