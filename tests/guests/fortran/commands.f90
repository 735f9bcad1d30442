! File commands through execute_command_line and system.
program commands
  implicit none
  character(80) :: text
  integer :: status

  text = 'rm -rf out; mkdir -p out/a/b/ "out/two words" out//c'
  call run(text)
  call run('mkdir -p out/a')
  call run('mkdir out/a 2>/dev/null')
  call run('mkdir out/x/y >/dev/null 2>&1 || echo failed && echo next')
  open (10, file='out/a/1.dat')
  write (10, '(a)') 'not yet flushed'
  call run('cp out/a/1.dat out/a/2.dat; echo "x  y" \* ''$z'' >>out/a/2.dat; cat out/a/*.dat')
  close (10)
  call run('mkdir -p out/a/1.dat/d 2>/dev/null')
  call run('cp out/a/1.dat out/a 2>/dev/null')
  call run('cp -r out/a/ out/c && mv out/c/a/[12].dat out/two\ words && touch out/c/new out/a/1.dat')
  call run('ls out/* out/a/1.dat > list.txt; cat list.txt')
  call run('ls "out/*" 2>/dev/null')
  call run('if [ ! -d out/d ]; then mkdir out/d; else echo exists; fi; ls -d out/?')
  call run('if test -s out/c/new; then echo full; else echo empty; false; fi')
  call run('ln -s ../a out/d/link && cat out/d/link/1.dat && rm -r out/d && ls out/a')
  call run('rm out/a 2>/dev/null')
  call run('rm -rf out/a/.. 2>/dev/null')
  call run('/bin/rm -f out/a/*.dat out/none*; rmdir out/a/b out/a; ls -1 out')
  call run('cp -r out out/c 2>/dev/null')
  call run('sleep 0.01; exit 3; echo never')
  call system('false', status)
  print '(i4)', status
  call system('rm -r out')
contains
  subroutine run(command)
    character(*) :: command
    integer :: exit_status, command_status
    exit_status = -1
    call execute_command_line(command, exitstat=exit_status, cmdstat=command_status)
    print '(2i2,1x,a)', exit_status, command_status, trim(command)
  end subroutine
end program
