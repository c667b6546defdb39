# Maven only downloads the libraries. Several applications start at once, so nothing is built twice.
target/classes/Workload.class: Workload.java target/.downloaded
	javac --release 25 -proc:none -cp 'target/dependency/*' -d target/classes $<

target/.downloaded: pom.xml
	rm -rf target
	mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
	touch $@
