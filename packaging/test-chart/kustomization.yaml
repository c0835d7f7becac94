# The tests of the package and the image render this with the Helm that those include.
helmCharts:
  - {name: probe, releaseName: probe}
